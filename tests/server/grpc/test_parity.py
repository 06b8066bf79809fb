"""REST and gRPC take every filter and option of a run, and give each to SQL as it came."""

import asyncio
import json
from uuid import UUID

import pytest
from google.protobuf.json_format import ParseDict
from google.protobuf.message_factory import GetMessageClass

from rdq_admin.operations import runs
from rdq_server.api.encoding import decoded_body
from rdq_server.core.runs import NewRun, statement
from rdq_server.grpc.messages import SERVICE, checked, flat

TEXT, ID = "0123456789abcdef", str(UUID(int=1))
# For each kind: what SQL must get.
VALUES = {
    "text": TEXT,
    "list of texts": [TEXT],
    "uuid": ID,
    "list of uuids": [ID],
    "date or time": "2030-01-31T12:00:00+00:00",
    "duration": "90.000000s",
    "number": 2.5,
    "whole number": 0,
    "boolean": True,
    "patch": '{"a":1999.0}',
}
CASES = [
    pytest.param(part, each, id=each.name)
    for part, parameters in (("filter", runs.FILTERS), ("options", runs.OPTIONS))
    for each in parameters
]


def values(parameter):
    if parameter.choices:
        return [[one] if "list" in parameter.kind else one for one in parameter.choices]
    # A redrive starts slowly unless SQL hears otherwise.
    return [True, False] if parameter.name == "slow_start" else [VALUES[parameter.kind]]


def check(run, part, parameter, value):
    given = statement(runs.start, run).arguments
    passed = {name: given[name].obj for name in ("filter", "options")}
    if "task_ids" in given:
        passed["filter"]["task_ids"] = [*map(str, given["task_ids"])]
    assert passed == {"filter": {}, "options": {}, part: {parameter.name: value}}


@pytest.mark.parametrize(("part", "parameter"), CASES)
def test_rest_passes_it_on(part, parameter):
    for value in values(parameter):
        written = {"duration": "90", "patch": value}.get(parameter.kind, json.dumps(value))
        body = f'{{"verb": "redrive", "{parameter.name}": {written}}}'.encode()
        check(asyncio.run(decoded_body(body, NewRun)), part, parameter, value)


@pytest.mark.parametrize(("part", "parameter"), CASES)
@pytest.mark.parametrize("method", ["PreviewRun", "StartRun"])
def test_grpc_passes_it_on(method, part, parameter):
    for value in values(parameter):
        written = {"values": value} if isinstance(value, list) else value
        request = GetMessageClass(SERVICE.methods_by_name[method].input_type)()
        ParseDict({"verb": "redrive", part: {parameter.name: written}}, request)
        check(checked(NewRun, asyncio.run(flat(request))), part, parameter, value)


def test_grpc_has_no_filter_or_option_of_its_own():
    for message, parameters in ("Filter", runs.FILTERS), ("RunOptions", runs.OPTIONS):
        fields = SERVICE.file.message_types_by_name[message].fields_by_name
        assert {*fields} == {each.name for each in parameters}
