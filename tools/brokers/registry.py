"""A stand-in for a schema registry, on loopback: the routes that rdq and Confluent's clients use.

It checks no schema. It keeps a Protobuf schema as it gets it, so register the serialized form, as
Confluent's Python client does.
"""

import base64
import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ssl import SSLContext
from typing import Any, Self
from urllib.parse import parse_qs, unquote, urlsplit
from uuid import UUID

Json = dict[str, Any]
LOGIN = "intake:registry-s3cret"


class Registry:
    """``with Registry() as registry: registry.register("orders-value", schema)``.

    :ivar asked: the path of each GET.
    :ivar fault: an HTTP status for every request, or "hang", or "drop".
    :ivar refuses_format: it answers 400 to a format, as Apicurio does for Avro.
    :ivar forbids_unknown: it answers 403 for an unknown id, as Redpanda does with ACLs.
    :ivar forbidden: the paths for which it answers 403.
    :ivar contexts: other registries, which it serves as the contexts of these names.
    """

    def __init__(self, tls: SSLContext | None = None) -> None:
        self.asked: list[str] = []
        self.fault: int | str | None = None
        self.refuses_format = self.forbids_unknown = False
        self.forbidden: set[str] = set()
        self.contexts: dict[str, Registry] = {}
        self._schemas: list[Json] = []
        self._subjects: dict[str, list[int]] = {}
        self._ended = threading.Event()
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        if tls:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.url = f"http{'s' * bool(tls)}://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._server.shutdown()
        self._server.server_close()

    def register(self, subject: str, schema: str, kind: str = "AVRO", **more: object) -> int:
        """Return the id of a schema. Its GUID is that number as a UUID."""
        # A registry leaves out the type AVRO, and whatever is empty.
        given = {"schema": schema, "schemaType": None if kind == "AVRO" else kind, **more}
        if (stored := {name: value for name, value in given.items() if value}) not in self._schemas:
            self._schemas.append(stored)
        number, versions = self._schemas.index(stored) + 1, self._subjects.setdefault(subject, [])
        if number not in versions:
            versions.append(number)
        return number

    def _version(self, subject: str, number: int) -> Json:
        version = self._subjects[subject].index(number) + 1
        names = {"subject": subject, "version": version, "id": number}
        return {**self._schemas[number - 1], **names, "guid": str(UUID(int=number))}

    def _get(self, path: str, subject: str = "") -> tuple[int, Json]:
        self.asked.append(path)
        if path in self.forbidden:
            return 403, {"error_code": 40301, "message": "User is denied operation"}
        for name, context in self.contexts.items():
            prefix = f":.{name}:"
            if subject in context._subjects or prefix in unquote(path):
                status, answer = context._get(unquote(path).replace(prefix, ""))
                return status, answer | {"subject": prefix + answer.get("subject", subject)}
        if found := re.fullmatch(r"/schemas/(ids|guids)/([-\w]+)", path):
            number = int(found[2]) if found[1] == "ids" else UUID(found[2]).int
            if 0 < number <= len(self._schemas):
                return 200, self._schemas[number - 1]
            if self.forbids_unknown:
                return 403, {"error_code": 403, "message": "Forbidden"}
            return 404, {"error_code": 40403, "message": "Schema not found"}
        if found := re.fullmatch(r"/subjects/([^/]+)/versions/(\d+|latest)", path):
            versions = self._subjects.get(subject := unquote(found[1]), [])
            version = len(versions) if found[2] == "latest" else int(found[2])
            if 0 < version <= len(versions):
                return 200, self._version(subject, versions[version - 1])
            return 404, {"error_code": 40402 if versions else 40401, "message": "Not found"}
        if path == "/subjects":
            return 200, {}
        return 404, {"error_code": 404, "message": "HTTP 404 Not Found"}

    def _post(self, path: str, body: Json) -> tuple[int, Json]:
        subject = unquote(path.split("/")[2])
        kind, references = body.get("schemaType", "AVRO"), body.get("references")
        number = self.register(subject, body["schema"], kind, references=references)
        return 200, self._version(subject, number)

    def _answer(self, request: BaseHTTPRequestHandler) -> tuple[int, Json] | None:
        address = urlsplit(request.path)
        body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
        if isinstance(self.fault, str):
            self._ended.wait(60 if self.fault == "hang" else 0)
            return None
        is_known = (
            request.headers["Authorization"] == f"Basic {base64.b64encode(LOGIN.encode()).decode()}"
        )
        if status := self.fault or (not is_known and 401):
            return status, {"error_code": status, "message": "Refused"}
        if request.command == "POST":
            return self._post(address.path, json.loads(body))
        status, answer = self._get(address.path, *parse_qs(address.query).get("subject", []))
        is_serialized = parse_qs(address.query).get("format") == ["serialized"]
        if is_serialized and self.refuses_format:
            return 400, {"error_code": 400, "message": "Invalid format"}
        if answer.get("schemaType") == "PROTOBUF" and not is_serialized:
            answer = answer | {"schema": 'syntax = "proto3";'}
        return status, answer

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        answer = self._answer

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_GET(self) -> None:
                if (found := answer(self)) is None:
                    self.close_connection = True
                    return
                body = json.dumps(found[1]).encode()
                self.send_response(found[0])
                self.send_header("Content-Type", "application/vnd.schemaregistry.v1+json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def do_POST(self) -> None:
                self.do_GET()

            def log_message(self, *_: object) -> None:
                pass

        return Handler
