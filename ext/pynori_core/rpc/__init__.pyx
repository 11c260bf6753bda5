"""gRPC for servers and clients: the hash of keys, protobuf, and calls over libnghttp2. It uses nothing of the engine.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "shard.pyx"
include "protobuf.pyx"
include "nghttp2.pyx"
include "session.pyx"
