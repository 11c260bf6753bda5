"""The native half of an HTTP connection: the fast path from a request's bytes to its response's.

Classes in `pynori.http.core` derive from the ones here, and supply everything that is rare or slow.

The files below are compiled as one extension module. Each uses only those that are included before it.
"""

include "requests.pyx"
include "responses.pyx"
include "heads.pyx"
include "wire.pyx"
include "forwarding.pyx"
