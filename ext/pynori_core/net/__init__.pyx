"""The transport of accepted connections: sockets, TLS and compression, on the event loop or on threads.

It knows bytes and nothing of HTTP. The loop submits operations to a poller and gets them back when they are complete.
The parts up to poller.pyx touch no Python object while they run, and the later ones belong to the loop.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "system.pyx"
include "tls.pyx"
include "compression.pyx"
include "operations.pyx"
include "sending.pyx"
include "receiving.pyx"
include "poller.pyx"
include "load.pyx"
include "pollers.pyx"
include "sockets.pyx"
include "network.pyx"
