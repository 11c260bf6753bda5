"""For load balancers, operators and Prometheus: health, metrics, the list of routes and the log level."""

from __future__ import annotations

from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import TEXT, Response, json_response
from pynori.server import health

METRICS = b"text/plain; version=1.0.0; charset=utf-8"


def quick(request: Request) -> Response:
    """Return OK, or UNAVAILABLE with the status 503. A node of the key-value service needs a quorum to be OK."""
    status, body = health.quick(request.server)
    return Response(status, body, content_type=TEXT)


def live(request: Request) -> Response:
    """Return OK, or UNAVAILABLE with the status 503 when the node needs a restart."""
    status, body = health.live(request.server)
    return Response(status, body, content_type=TEXT)


def ready(request: Request) -> Response:
    """Return OK, or UNAVAILABLE with the status 503 when the node cannot serve its databases."""
    status, body = health.ready(request.server)
    return Response(status, body, content_type=TEXT)


def full(request: Request) -> Response:
    """Return the health of the node, its databases and its disk. Tenants see only their own databases."""
    if request.may(Permission.OPERATOR):
        return json_response(health.full(request.server))
    own = [name for name in request.server.databases.names() if request.may(Permission.READ, name)]
    return json_response(health.of_databases(request.server, own))


def without_causes(request: Request) -> Response:
    """Return the health of the node with the kinds of its problems, but not their causes."""
    return json_response(health.full(request.server, has_causes=False))


def metrics(request: Request) -> Response:
    """Return the metrics in Prometheus' text format."""
    content = request.server.metrics.render()
    request.server.monitor.scrapes.append(request.server.clock.monotonic_ms())
    return Response(200, content, content_type=METRICS)


def routes(request: Request) -> Response:
    """Return the table of routes."""
    return json_response(
        [
            {"Method": route.method, "Path": route.path, "Permission": route.permission.text, "Body": route.body.value}
            for route in request.listener.routes
        ]
    )


def get_log_configuration(request: Request) -> Response:
    """Return the log level and the log's destination."""
    return json_response(request.server.log_configuration.to_json())


def set_log_configuration(request: Request) -> Response:
    """Change the log level until the server restarts."""
    request.server.log_configuration.change(request.json_object())
    return Response(204)
