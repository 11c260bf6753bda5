"""The native part of the key-value store: the common case of Raft, for many groups on one event loop.

A *group* is the Raft group of one shard. This *steady path* appends, confirms, commits and applies entries, and
forwards calls to leaders. Elections and all repairs are left to the Python package `pynori.keyvalue`.

The files below are compiled as one extension module, and each uses only those included before it. Its objects belong
to the thread of one event loop. pynori/keyvalue/DESIGN.md has the rules, and FORMAT.md the bytes of frames and
files.
"""

include "records.pyx"
include "groups.pyx"
include "syncs.pyx"
include "files.pyx"
include "frames.pyx"
include "keys.pyx"
include "lists.pyx"
include "engine.pyx"
