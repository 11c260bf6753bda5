"""The native half of an HTTP connection.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "requests.pyx"
include "responses.pyx"
include "heads.pyx"
include "wire.pyx"
