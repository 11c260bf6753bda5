"""`norikv.proto` as protoc reads it, and stubs of grpcio over its classes."""

import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path
from types import SimpleNamespace

from google.protobuf import descriptor_pb2, message_factory

import pynori.rpc

FOLDER = Path(pynori.rpc.__file__).parent


@cache
def descriptor() -> descriptor_pb2.FileDescriptorProto:
    with tempfile.NamedTemporaryFile() as file:
        command = [sys.executable, "-m", "grpc_tools.protoc", f"-I{FOLDER}", f"-o{file.name}", "norikv.proto"]
        subprocess.run(command, check=True)
        return descriptor_pb2.FileDescriptorSet.FromString(file.read()).file[0]


@cache
def messages() -> SimpleNamespace:
    classes = message_factory.GetMessages([descriptor()])
    return SimpleNamespace(**{name.rpartition(".")[2]: each for name, each in classes.items()})


def stub(channel) -> SimpleNamespace:
    """The methods of all services, by their names."""
    found = {}
    for service in descriptor().service:
        for method in service.method:
            make = channel.unary_stream if method.server_streaming else channel.unary_unary
            response = getattr(messages(), method.output_type.rpartition(".")[2])
            path = f"/norikv.v1.{service.name}/{method.name}"
            found[method.name] = make(path, lambda request: request.SerializeToString(), response.FromString)
    return SimpleNamespace(**found)
