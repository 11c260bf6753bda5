"""Re-exports the names of `pynori.api.snapshot`, because earlier releases had them in this module."""

from pynori.api.snapshot import Scan, Snapshot, begin_changes, begin_scan, same, sizes

__all__ = ["Scan", "Snapshot", "begin_changes", "begin_scan", "same", "sizes"]
