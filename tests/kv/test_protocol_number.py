"""A node refuses the calls of `pynori.kv` with another protocol number, or with none."""

import pytest

import pynori.kv
from pynori.errors import ProtocolMismatch
from pynori.kv import Client
from pynori.protocol.hello import PROTOCOL
from tests.rpc.nodes import Node
from tests.waiting import WAIT_SECONDS


@pytest.mark.parametrize(
    ("name", "value", "words"),
    [
        ("OWN_HELLO", b"%d 99.0.0" % (PROTOCOL + 1), "the client runs Pynori 99.0.0"),
        ("HELLO_NAME", b"x-unrelated", "the client runs a release of Pynori from before"),
    ],
)
def test_a_client_is_refused_before_it_writes(
    kv: Client, prefix: bytes, monkeypatch: pytest.MonkeyPatch, name: str, value: bytes, words: str
) -> None:
    kv.put(prefix, "first")
    with monkeypatch.context() as patch:
        patch.setattr(f"pynori.rpc.channel.{name}", value)
        with pytest.raises(ProtocolMismatch, match=words):
            kv.put(prefix, "second")
    assert kv.get(prefix).value == b"first"


def test_a_node_that_takes_the_number_for_a_part_of_the_id_is_refused(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Such a node refuses the call as one for another cluster, and tells no number with that."""
    monkeypatch.setattr("pynori.rpc.channel.HELLO_NAME", b"x-unrelated")
    monkeypatch.setattr("pynori.kv.identity.CLUSTER_SUFFIX", "-unknown")
    with pytest.raises(ProtocolMismatch, match=r"the server at .* from before protocol numbers"):
        pynori.kv.connect(node.address, timeout=WAIT_SECONDS)
