"""gRPC over libnghttp2: the messages and methods of the key-value service, and both sides of a connection."""
