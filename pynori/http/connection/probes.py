"""The listener for health probes (`Health.Url`): plain HTTP for load balancers and Prometheus.

Those have no certificate, so this listener authenticates nobody, and its router holds only the routes chosen below.
"""

from __future__ import annotations

from pynori import limits
from pynori.http.connection.deadlines import ListenerLimits
from pynori.http.connection.listener import PROBE_PATHS, Listener
from pynori.http.core.access import Permission
from pynori.http.core.request import Route
from pynori.http.core.router import Router
from pynori.http.handlers import monitoring
from pynori.http.routes import ROUTES
from pynori.runtime.net.address import Address

DETAILS = ("/health", "/metrics")  # they name databases


class _ProbeListener(Listener):
    is_reserved = True

    def __init__(self, main: Listener) -> None:
        paths = PROBE_PATHS + DETAILS if main.server.settings.health_details else PROBE_PATHS
        routes = [route for route in ROUTES if route.path in paths and route.path != "/health"]
        routes += [route for route in ROUTES if route.method == "OPTIONS"]  # HAProxy's default check
        if "/health" in paths:
            routes.append(Route("GET", "/health", monitoring.without_causes, Permission.NONE))
        router = Router(routes, is_whole_api=False)
        bounds = ListenerLimits(limits.PROBE_CONNECTIONS_MAX, idle_timeout_ms=limits.HEADER_TIMEOUT_MS)
        super().__init__(main.server, router, bounds, main)

    def _restrict_callers(self) -> None:
        """Serve every user, since probes run as users of their own. Check names only if responses name databases."""
        if self.server.settings.health_details:
            self._restrict_names()


async def listen_for_probes(main: Listener, address: Address) -> Listener:
    """Answer probes about the server behind `main`. Raises: as `sockets.listen`."""
    listener = _ProbeListener(main)
    await listener.start(address)
    return listener
