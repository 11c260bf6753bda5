"""A node refuses the calls of `pynori.kv` with another protocol number, or with none."""

import pytest

from pynori.errors import ProtocolMismatch
from pynori.kv import Client
from pynori.protocol.hello import PROTOCOL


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
