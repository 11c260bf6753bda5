"""A process that imports the program `pynori` once, and forks for each run of it. `popen.py` is its client.

Its standard input is a socket. Each message has the arguments, the directory and the environment of one run, with its
three standard streams. The response is the id of the new process. The server exits when the socket is closed.
"""

import gc
import importlib
import json
import os
import runpy
import socket
import sys
import threading
from typing import Any

MESSAGE_BYTES_MAX = 100_000
STREAM_COUNT = 3
PRELOADED_MODULES = (
    "uvloop",
    "pynori.cli.main",
    "pynori.cli.serve",
    "pynori.server.server",
    "pynori.server.process.crashes",
    "pynori.server.process.memory",
    "pynori.server.sample.trading_house",
    "pynori.http.routes",
    "pynori.http.connection.listener",
    "pynori.documents.prepare",
    "pynori.cli.check",
    "pynori.cli.cluster",
    "pynori.cli.database",
)


def preload() -> None:
    gc.disable()
    for module in PRELOADED_MODULES:
        importlib.import_module(module)
    gc.freeze()
    gc.enable()
    assert len(os.listdir("/proc/self/task")) == 1, "an import has started a thread, which a fork would lack"


def fork_orphan(control: socket.socket) -> bool:
    """Fork twice, so that the client adopts the new process, and send its id. Return True in the new process."""
    id_reader, id_writer = os.pipe()
    parent = os.fork()
    if parent == 0:
        orphan = os.fork()
        if orphan != 0:
            os.write(id_writer, b"%d" % orphan)
            os._exit(0)
    os.close(id_writer)
    if parent != 0:
        os.waitpid(parent, 0)
        control.send(os.read(id_reader, MESSAGE_BYTES_MAX))
    os.close(id_reader)
    return parent == 0


def serve() -> tuple[dict[str, Any], list[int]]:
    """Fork for each request. This returns only in the new processes, with the request and its streams."""
    with socket.socket(fileno=os.dup(0)) as control:
        while True:
            message, streams, _, _ = socket.recv_fds(control, MESSAGE_BYTES_MAX, STREAM_COUNT)
            if not message:
                sys.exit()
            if fork_orphan(control):
                return json.loads(message), streams
            for stream in streams:
                os.close(stream)


def run_program(request: dict[str, Any], streams: list[int]) -> None:
    """Do what `python -m pynori` does."""
    for standard_stream, stream in enumerate(streams):
        os.dup2(stream, standard_stream)
        os.close(stream)
    # The former object has noted that a socket cannot seek.
    sys.stdin = os.fdopen(0, encoding=sys.stdin.encoding, errors=sys.stdin.errors, closefd=False)
    threading.main_thread()._set_native_id()  # older Pythons keep the parent's after a fork
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv[1:] = request["arguments"]
    runpy.run_module("pynori", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    preload()
    run_program(*serve())
