"""Many concurrent callers get the responses of a lone caller, the process lives, and no race is detected."""

import pytest

from pynori.http.core.access import Permission
from pynori.http.routes import ROUTES
from tests.concurrency import runs
from tests.samples import sampled

SECONDS = 30
SEED = 1

# Routes for applications that no scenario uses, and why.
LEFT_OUT = {
    "/databases/{db}/revisions/revert": "it would undo the writes of all other callers",
}


def test_a_server(tmp_path):
    routes_used = set()
    failures = runs.run_server(tmp_path, SECONDS, SEED, routes_used)
    assert not failures, "\n".join(failures)
    for_applications = {
        (route.method, route.path)
        for route in ROUTES
        if route.path.startswith("/databases/{db}/") and route.permission in (Permission.READ, Permission.WRITE)
    }
    assert {route for route in for_applications - routes_used if route[1] not in LEFT_OUT} == set()


@pytest.mark.parametrize("seconds", sampled((8, SECONDS), in_suite=1))
def test_an_embedded_database(tmp_path, seconds):
    failures = runs.run_embedded(tmp_path, seconds, SEED)
    assert not failures, "\n".join(failures)
