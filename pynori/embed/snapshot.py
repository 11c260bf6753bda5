"""The names of `pynori.api.snapshot`, where they were first released."""

from pynori.api.snapshot import Scan, Snapshot, begin_changes, begin_scan, same, sizes

__all__ = ["Scan", "Snapshot", "begin_changes", "begin_scan", "same", "sizes"]
