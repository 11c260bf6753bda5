"""The address for probes answers without a certificate, and only what the settings allow."""

import asyncio
from contextlib import closing

import pytest
import uvloop

from pynori.client.http import HttpClient, RequestFailed
from pynori.http.connection.probes import listen_for_probes
from pynori.http.routes import ROUTES
from pynori.runtime.net.address import Address
from pynori.runtime.reporting.problems import Problem
from tests.secured import Certificates, secured_server


def answered_paths(url: str) -> set[str]:
    found = set()
    with HttpClient(url) as client:
        for route in ROUTES:
            try:
                client.request(
                    route.method.replace("HEAD", "GET"), route.path.format(db="db", file="index.html", key="k")
                )
                found.add("OPTIONS /" if route.method == "OPTIONS" else route.path)
            except RequestFailed as error:
                assert "no handler" in str(error)
    return found


@pytest.mark.parametrize("details", [set(), {"/health", "/metrics"}])
def test_no_other_route_is_there(certificates: Certificates, details: set[str]) -> None:
    """The whole table is asked."""

    async def main() -> set[str]:
        async with secured_server(certificates, health_details=bool(details)) as node:
            with closing(await listen_for_probes(node.listener, Address("http", "127.0.0.1", 0))) as probes:
                return await asyncio.to_thread(answered_paths, str(probes.address))

    assert uvloop.run(main()) == {"/health/quick", "/healthz", "/livez", "/readyz", "OPTIONS /"} | details


def test_the_open_health_has_kinds_and_no_causes(certificates: Certificates) -> None:
    """The error of a script may quote a document."""

    def read_health(url: str) -> bytes:
        with HttpClient(url) as client:
            return client.request("GET", "/health")

    async def main() -> bytes:
        async with secured_server(certificates, health_details=True) as node:
            problem = Problem("merge-script/Cards", "cannot merge 4111", "See 4111.", database="db")
            node.server.problems = lambda: [problem]  # type: ignore[method-assign]
            with closing(await listen_for_probes(node.listener, Address("http", "127.0.0.1", 0))) as probes:
                return await asyncio.to_thread(read_health, str(probes.address))

    health = uvloop.run(main())
    assert b"degraded" in health and b"merge-script" in health and b"4111" not in health and b"Cards" not in health
