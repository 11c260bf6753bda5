"""Reads the member marks of version 1, which a machine keeps until its next boot.

Such a mark is a slot in the table of high-water marks. It has the raft id of the member at an address, or 0, and names
no peers. At a loopback address, only a server with the member's folder finds it.
"""

from __future__ import annotations

from pathlib import Path

from pynori.cluster.recovery.high_water import HighWater
from pynori.runtime.net.address import Address, is_loopback


def read_member_slot(url: str, folder: Path) -> int:
    """Return the raft id of the member that an earlier release has run at an address, or 0."""
    return _slot(url, folder).read() or 0


def clear_member_slot(url: str, folder: Path) -> None:
    """Forget the member that an earlier release has run at an address."""
    if read_member_slot(url, folder):
        _slot(url, folder).note(0)


def _slot(url: str, folder: Path) -> HighWater:
    return HighWater(folder, f"member at {url}", is_for_all_copies=not is_loopback(Address.parse(url).host))
