"""Writes a number of bytes for people to read."""

from __future__ import annotations


def format_size(size_bytes: float) -> str:
    """Return a rounded size such as `12 KB` or `1.5 GB`. The units are powers of 1,024."""
    for unit, factor in (("TB", 2**40), ("GB", 2**30), ("MB", 2**20)):
        if size_bytes >= factor:
            return f"{size_bytes / factor:.1f} {unit}"
    return f"{size_bytes / 1_024:.0f} KB"
