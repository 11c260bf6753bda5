"""What every room needs: bytes, errors, threads, buffers, hashes, and the codec that Python brings.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "errors.pyx"
include "slices.pyx"
include "forks.pyx"
include "handles.pyx"
include "output.pyx"
include "gil.pyx"
include "arena.pyx"
include "checksum.pyx"
include "codec.pyx"
include "completion.pyx"
