"""The transport of accepted connections: sockets, TLS and compression, on the event loop or on threads.

It deals in bytes, and knows nothing of HTTP. A *poller* is a socket set with the code that reads and writes its
connections. The event loop runs one itself, and threads run others when the load is high. The loop submits
*operations* to a poller, and gets them back when they are complete. A *link* is the poller's state of one
connection, and a `Socket` is the loop's. The files up to poller.pyx touch no Python object while they run; the later
ones belong to the loop. The last two are the native halves of a channel between nodes, and work with any transport.

The files below are compiled as one extension module. Each uses only those that are included before it.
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
include "frames.pyx"
include "calls.pyx"
