"""The server and the clients of tests/rpc."""

from tests.rpc.conftest import kv, node, prefix, stub  # noqa: F401
