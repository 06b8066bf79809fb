"""Clients of the server's gRPC API."""

import os

import grpc
from google.protobuf.message_factory import GetMessageClass
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_status import rpc_status

from rdq_server.grpc.messages import SERVICE, WORKER_SERVICE
from tests.support.commands import ROOT
from tests.support.waiting import LONGEST_SECONDS

METHODS = {**SERVICE.methods_by_name, **WORKER_SERVICE.methods_by_name}
LISTEN = ("--grpc-listen", "127.0.0.1:0")
PATH = {"PATH": f"{os.environ['PATH']}{os.pathsep}{ROOT}/build/grpcurl/bin"}


class Stub:
    """A client: ``stub("Submit", queue=...)``."""

    def __init__(self, channel, token):
        self.channel, self.token = channel, token
        self.metadata = [("authorization", f"Bearer {token}")] if token else []

    def begin(self, name, data=None, metadata=(), **fields):
        method = METHODS[name]
        data = data or GetMessageClass(method.input_type)(**fields).SerializeToString()
        read = GetMessageClass(method.output_type).FromString
        path, stub = f"/{method.containing_service.full_name}/{name}", self.channel
        call = (
            stub.unary_stream(path, None, read)
            if method.server_streaming
            else stub.unary_unary(path, None, read).future
        )
        return call(data, metadata=[*self.metadata, *metadata], timeout=LONGEST_SECONDS)

    def __call__(self, name, **fields):
        return self.begin(name, **fields).result()

    def refusal(self, name, **fields):
        """Return the status and the code of a call that fails, and the index if it has one."""
        error, info = self.begin(name, **fields).exception(), ErrorInfo()
        assert error
        assert rpc_status.from_call(error).details[0].Unpack(info)
        return " ".join([error.code().name, info.reason, *info.metadata.values()])


def connect(api, credentials=None):
    api.grpc_url = api.process.stdout.readline().split()[-1]
    api.address = api.grpc_url.partition("//")[2]
    options = [("grpc.enable_http_proxy", 0)]
    if credentials:
        return grpc.secure_channel(api.address, credentials, options)
    return grpc.insecure_channel(api.address, options)
