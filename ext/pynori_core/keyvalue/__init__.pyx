"""The steady path of many Raft groups on one event loop: append, confirm, commit, apply, and the forwarding of calls.

One extension module, its parts from the bottom up: a part uses those above it in this list. Its objects belong to the
thread of one event loop. pynori/keyvalue/DESIGN.md has the rules, and FORMAT.md the bytes of frames and files.
"""

include "records.pyx"
include "groups.pyx"
include "syncs.pyx"
include "files.pyx"
include "frames.pyx"
include "keys.pyx"
include "lists.pyx"
include "engine.pyx"
