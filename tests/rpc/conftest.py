"""Server processes with the key-value service. The tests of a run share one, and keep apart by their prefix."""

import uuid
from collections.abc import Iterator

import grpc
import pytest

import pynori.kv
from tests.rpc import generated
from tests.rpc.nodes import GRPC_OPTIONS, Node
from tests.waiting import WAIT_SECONDS


@pytest.fixture(scope="package")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Node(tmp_path_factory.mktemp("node"), "--node-id=node0", "--total-shards=64").start() as running:
        yield running


@pytest.fixture
def prefix() -> bytes:
    return uuid.uuid4().hex[:8].encode() + b"/"


@pytest.fixture
def kv(node: Node) -> Iterator[pynori.kv.Client]:
    with pynori.kv.connect(node.address, timeout=WAIT_SECONDS) as client:
        yield client


@pytest.fixture
def stub(node: Node) -> Iterator:
    with grpc.insecure_channel(node.address, GRPC_OPTIONS) as channel:
        yield generated.stub(channel)
