"""Asks a schema registry, by Confluent's REST API. It only reads."""

import re
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote
from uuid import UUID

import httpx
import orjson

from rdq_brokers.adapter import TIMEOUT, RegistryDown
from rdq_brokers.schemas.codec import Schema, Undecodable
from rdq_runner.callbacks.handshakes import tls_context

# The subject, the version or the schema. Any other 404 means that the URL is no registry's.
_NOT_FOUND: Final = (40401, 40402, 40403)
_NO_SCHEMA: Final = f"schemas/ids/{2**31 - 1}"
_MOST_BYTES: Final = 8 * 2**20
_MOST_REFERENCES: Final = 200
_CONTEXT: Final = re.compile(r":\.[^:]*:")


class Registry:
    """A client for one thread. `settings` have the names that Confluent's clients use."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._settings = settings
        self._client: httpx.Client | None = None
        self._unanswered: tuple[str, Mapping[str, str]] | None = None
        self._versions: dict[tuple[str, int], Mapping[str, Any]] = {}

    def schema(self, name: int | UUID, subject: str | None = None) -> Schema:
        """Return the schema with this id or GUID, from the context that has it under `subject`.

        :raises Undecodable: the registry does not have it, or forbids it.
        :raises RegistryDown: it has not said.
        """
        kind = "ids" if isinstance(name, int) else "guids"
        if (
            answer := self._get(f"schemas/{kind}/{name}", {"subject": subject} if subject else {})
        ) is None:
            raise Undecodable(f"the registry has no schema {name} that this login may read")
        references: dict[str, str] = {}
        self._follow(answer, references, set())
        kinds = (answer.get("ruleSet") or {}).values()
        rules = [rule for rules in kinds if isinstance(rules, list) for rule in rules]
        is_encrypted = any(isinstance(r, dict) and "ENCRYPT" in str(r.get("type")) for r in rules)
        return Schema(answer.get("schemaType", "AVRO"), answer["schema"], references, is_encrypted)

    def latest(self, subject: str) -> int | None:
        """Return the id of a subject's latest schema, if the registry tells it."""
        number = self._ask(f"subjects/{quote(subject, safe='')}/versions/latest")[1].get("id")
        return number if isinstance(number, int) else None

    def probe(self) -> None:
        """Raise `RegistryDown` unless the registry answers, and accepts the login."""
        self._get(_NO_SCHEMA, {})

    def repeat(self) -> None:
        """Raise `RegistryDown` for as long as the last request gets no answer."""
        if self._unanswered:
            self._get(*self._unanswered)

    def close(self) -> None:
        if self._client:
            self._client.close()
        self._client = None

    def _follow(self, answer: Mapping[str, Any], found: dict[str, str], seen: set[str]) -> None:
        for reference in answer.get("references") or ():
            if (name := reference["name"]) in seen:
                continue
            seen.add(name)
            if len(seen) > _MOST_REFERENCES:
                raise Undecodable(f"its schema has more than {_MOST_REFERENCES} references")
            subject, context = reference["subject"], _CONTEXT.match(answer.get("subject") or "")
            if context and not _CONTEXT.match(subject):
                subject = context[0] + subject
            referenced = self._version(subject, int(reference["version"]))
            self._follow(referenced, found, seen)
            found[name] = referenced["schema"]

    def _version(self, subject: str, version: int) -> Mapping[str, Any]:
        if (subject, version) not in self._versions:
            path = f"subjects/{quote(subject, safe='')}/versions/{version}"
            if (answer := self._get(path, {"deleted": "true"})) is None:
                raise Undecodable(
                    f"the registry has no version {version} of {subject} that this login may read"
                )
            self._versions[subject, version] = answer
        return self._versions[subject, version]

    def _get(self, path: str, parameters: Mapping[str, str]) -> Mapping[str, Any] | None:
        """Return a schema's document, or None if the registry knows of none."""
        self._unanswered = (path, parameters)
        # Only protoc could read the text of Protobuf. But not every registry can serialize every
        # schema, and Apicurio refuses the format for Avro.
        status, answer = self._ask(path, {**parameters, "format": "serialized"})
        if status in (400, 422, 500, 501):
            status, answer = self._ask(path, parameters)
        # The schema may be under another subject, and not every registry then looks further.
        if status in (400, 403, 404, 422) and "subject" in parameters:
            return self._get(path, {})
        is_unknown = (
            (status == 404 and answer.get("error_code") in _NOT_FOUND)
            # A registry that is older than GUIDs does not know the route.
            or (status in (404, 405) and path.startswith("schemas/guids/"))
            # Only this one is forbidden, if the login may ask for something else. Redpanda forbids
            # an unknown id too, so that nobody learns which ids exist.
            or (status == 403 and self._accepts_login())
        )
        if status in (401, 403) and not is_unknown:
            raise RegistryDown(f"refuses the login (HTTP {status} for /{path})")
        if not is_unknown and not (status == 200 and isinstance(answer.get("schema"), str)):
            doubt = "" if status >= 429 else ": is this the URL of a registry?"
            raise RegistryDown(f"answers HTTP {status} and no schema for /{path}{doubt}")
        self._unanswered = None
        return None if is_unknown else answer

    def _accepts_login(self) -> bool:
        is_answered = self._ask(_NO_SCHEMA)[1].get("error_code") in _NOT_FOUND
        return is_answered or self._ask("subjects")[0] == 200

    def _ask(
        self, path: str, parameters: Mapping[str, str] | None = None
    ) -> tuple[int, dict[str, Any]]:
        try:
            status, body = self._exchange(path, parameters or {})
        except httpx.TimeoutException, TimeoutError:
            raise RegistryDown(f"has not answered within {TIMEOUT:.0f} seconds") from None
        except (httpx.HTTPError, httpx.InvalidURL, OSError, ValueError) as error:
            self.close()  # the next client reads the certificates again
            raise RegistryDown(f"cannot be reached: {str(error) or type(error).__name__}") from None
        with suppress(ValueError):
            if isinstance(answer := orjson.loads(body), dict):
                return status, answer
        return status, {}

    def _exchange(self, path: str, parameters: Mapping[str, str]) -> tuple[int, bytes]:
        self._client = self._client or _client(self._settings)
        deadline, body = time.monotonic() + TIMEOUT, bytearray()
        with self._client.stream("GET", path, params=parameters) as response:
            for piece in response.iter_bytes():
                body += piece
                if time.monotonic() > deadline:
                    raise TimeoutError
                if len(body) > _MOST_BYTES:
                    self._unanswered = None
                    raise Undecodable("its schema is larger than 8 MiB")
        return response.status_code, bytes(body)


def _client(settings: Mapping[str, str]) -> httpx.Client:
    url = httpx.URL(settings["url"])
    for name, value in settings.items():
        if name.endswith(".location") and not Path(value).is_file():
            raise OSError(f"{name} is no file: {value}")
    tls = tls_context(settings.get("ssl.ca.location"))
    if certificate := settings.get("ssl.certificate.location"):
        # Without a password, OpenSSL would ask the terminal for one.
        password = settings.get("ssl.key.password", "")
        tls.load_cert_chain(certificate, settings.get("ssl.key.location"), password)
    user, _, password = settings.get("basic.auth.user.info", "").partition(":")
    login = (user, password) if user else (url.username, url.password)
    token = settings.get("bearer.auth.token")
    return httpx.Client(
        base_url=url.copy_with(username=None, password=None),  # httpx logs the URL
        auth=login if login[0] else None,
        headers={"Authorization": f"Bearer {token}"} if token else None,
        verify=tls,
        timeout=TIMEOUT,
    )
