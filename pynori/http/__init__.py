"""The HTTP server, which speaks RavenDB's protocol over its own asyncio protocol. `listen` starts it for a `Server`."""

from pynori.http.connection.listener import Listener, listen

__all__ = ["Listener", "listen"]
