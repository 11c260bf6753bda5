"""The server's gRPC interface: its listener, and the methods of the key-value service."""
