"""The protocol number, which the two ends of every connection between Pynori's programs compare in their hello.

Programs with the same number work together, whatever their releases. Any change that the other end must know about,
such as a new request, frame or Raft command, raises the number. There is no negotiation.
"""

from __future__ import annotations

from typing import Final

from pynori import __version__
from pynori.errors import ProtocolMismatch

PROTOCOL: Final = 1
RELEASE: Final = __version__


def require_same_protocol(protocol: object, release: object, *, peer: str, this: str) -> None:
    """Raise ProtocolMismatch unless the other end of a connection has our protocol number.

    Args:
        protocol: The number in its hello, or None if that has none.
        release: The release in its hello, or None. It only appears in the message.
        peer: What the message calls the other end, such as "the server at http://db:8080" or "node B".
        this: What the message calls this end, such as "this client". Either end may get to read the message.
    """
    if type(protocol) is int and protocol == PROTOCOL:
        return
    theirs = f"Pynori {release!s:.40}" if release else "a release of Pynori"
    if protocol is None:
        theirs += " from before protocol numbers"
    else:
        theirs += f" with protocol {protocol!s:.20}"
    outdated = this if type(protocol) is int and protocol > PROTOCOL else peer
    raise ProtocolMismatch(
        f"{peer} runs {theirs}, but {this} runs Pynori {RELEASE} with protocol {PROTOCOL}. "
        f"Upgrade {outdated}, so that both have the same protocol."
    )
