"""gRPC for servers and clients: the hash of keys, protobuf, and calls over libnghttp2. It uses nothing of the engine.

The files below are compiled as one extension module. Each uses only those that are included before it.
"""

include "shard.pyx"
include "protobuf.pyx"
include "nghttp2.pyx"
include "session.pyx"
