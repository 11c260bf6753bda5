"""What every module of the engine needs: bytes, errors, threads, buffers, hashes and LZ4 compression.

The parts of this extension module are listed from the bottom up: a part uses only those that come before it.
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
