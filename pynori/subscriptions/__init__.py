"""Data subscriptions, for a server and an embedded database alike. PROTOCOL.md describes the wire and the positions."""
