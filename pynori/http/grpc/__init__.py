"""The gRPC address of a server: its listener, and the methods of the key-value service."""
