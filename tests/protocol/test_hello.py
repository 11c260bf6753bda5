"""Another protocol number is refused, with a message that names both ends and the one to upgrade."""

import pytest

from pynori.errors import ProtocolMismatch
from pynori.protocol.hello import PROTOCOL, RELEASE, require_same_protocol


def refusal(protocol: object, release: object) -> str:
    with pytest.raises(ProtocolMismatch) as raised:
        require_same_protocol(protocol, release, peer="node B", this="node A")
    return str(raised.value)


def test_the_release_does_not_matter_if_the_number_is_the_same() -> None:
    assert require_same_protocol(PROTOCOL, "99.0.0", peer="node B", this="node A") is None


def test_a_higher_number_asks_to_upgrade_this_end() -> None:
    assert refusal(PROTOCOL + 1, "99.0.0") == (
        f"node B runs Pynori 99.0.0 with protocol {PROTOCOL + 1}, but node A runs Pynori {RELEASE} with protocol "
        f"{PROTOCOL}. Upgrade node A, so that both have the same protocol."
    )


def test_a_peer_without_a_number_is_the_one_to_upgrade() -> None:
    message = refusal(None, None)
    assert message.startswith("node B runs a release of Pynori from before protocol numbers, but node A")
    assert "Upgrade node B" in message


@pytest.mark.parametrize("protocol", [True, str(PROTOCOL), float(PROTOCOL), [], "9" * 10_000])
def test_what_is_not_the_integer_is_refused_briefly(protocol: object) -> None:
    assert len(refusal(protocol, protocol)) < 300
