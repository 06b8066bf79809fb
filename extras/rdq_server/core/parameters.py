"""Makes the fields of requests from the one list of filters and options."""

from collections.abc import Callable, Iterable
from typing import Annotated, Any, Final, Literal, cast
from uuid import UUID

from msgspec import UNSET, Meta, Raw, Struct, UnsetType, defstruct, json

from rdq_admin.operations.filter_keys import FILTERS
from rdq_admin.operations.limits import LEAST_PER_SECOND, MOST_PER_SECOND
from rdq_admin.operations.parameters import Kind, Parameter
from rdq_admin.operations.parsing.patches import read_patch
from rdq_admin.operations.runs import OPTIONS
from rdq_server.core import errors, exact_json
from rdq_server.core.shapes import Count, Input, Name, ShortText, Text, Time, interval

Fingerprint = Annotated[str, Meta(pattern="^[0-9a-f]{16}$")]
FingerprintPrefix = Annotated[str, Meta(pattern="^[0-9a-f]{4,16}$")]
Fingerprints = Annotated[list[Fingerprint], Meta(min_length=1, max_length=20000)]
Rate = Annotated[float, Meta(ge=LEAST_PER_SECOND, le=MOST_PER_SECOND)]

_PARAMETERS: Final = {each.name: each for each in (*FILTERS, *OPTIONS)}
_TYPES: Final[dict[Kind, Any]] = {
    "text": Text,
    "list of texts": Annotated[list[Text], Meta(min_length=1)],
    "uuid": UUID,
    "list of uuids": Annotated[list[UUID], Meta(min_length=1, max_length=1000)],
    "date or time": Time,
    "duration": Annotated[float, Meta(ge=0, le=360 * 86400)],
    "number": float,
    "whole number": Count,
    "boolean": bool,
    "patch": dict[str, Raw],
}
# What the published contract can say beyond the kind.
_NARROWER: Final[dict[str, Any]] = {
    **dict.fromkeys(("queue", "handler", "to_queue", "to_handler"), Name),
    **dict.fromkeys(("cause", "fingerprint"), Fingerprint),
    **dict.fromkeys(("request_id", "to_handler_version"), ShortText),
    **dict.fromkeys(("lane", "where"), Annotated[Text, Meta(min_length=1)]),
    "fingerprints": Fingerprints,
    "message": Annotated[Text, Meta(min_length=1, max_length=200)],
    "per_second": Rate,
}


def taking[S: Struct](
    *names: str, nullable: bool = True, **own_types: Any
) -> Callable[[type[S]], type[S]]:
    """Give an input an optional field for each of these filters and options.

    :param nullable: a null is accepted, and counts as left out.
    :param own_types: for those of them whose bounds differ here.
    """
    absent, default = (None, None) if nullable else (UnsetType, UNSET)

    def extend(shape: type[S]) -> type[S]:
        fields = [
            (name, _described(_PARAMETERS[name], own_types.get(name)) | absent, default)
            for name in names
        ]
        extended = defstruct(
            shape.__name__,
            fields,
            bases=(shape,),
            module=shape.__module__,
            namespace={"__doc__": shape.__doc__},
            kw_only=True,
        )
        return cast(type[S], extended)

    return extend


def names(parameters: Iterable[Parameter], *without: str) -> list[str]:
    """Return the names of filters or options, for `taking`."""
    return [each.name for each in parameters if each.name not in without]


def members(given: Input) -> dict[str, Any]:
    """Return the fields of an input that are set, as members of a filter or of options."""
    found = {name: getattr(given, name) for name in given.__struct_fields__}
    return {
        name: _member(name, value)
        for name, value in found.items()
        if value is not None and value is not UNSET
    }


def checked_patch(text: str) -> dict[str, Raw]:
    """Return the members of a patch as they are written, or raise `Invalid`."""
    try:
        return json.decode(read_patch(text), type=dict[str, Raw])
    except ValueError as error:
        raise errors.Invalid(f"patch is not valid: {error}", code="RD002") from None


def _member(name: str, value: Any) -> object:
    match name in _PARAMETERS and _PARAMETERS[name].kind:
        case "duration":
            return interval(value)
        case "patch":
            return exact_json.encode(value).decode()  # as text, so that 1999.0 stays that
    return value


def _described(parameter: Parameter, own_type: Any) -> Any:
    kind = own_type or _NARROWER.get(parameter.name) or _TYPES[parameter.kind]
    if parameter.choices:
        kind = Literal[parameter.choices]
        if parameter.kind == "list of texts":
            kind = Annotated[list[kind], Meta(min_length=1)]  # type: ignore[valid-type]
    unit = " In seconds." if parameter.kind == "duration" else ""
    return Annotated[kind, Meta(description=parameter.help + unit)]
