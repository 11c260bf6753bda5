"""A client whose check of unique values outlasts its lease does not write without a reservation."""

from contextlib import nullcontext
from datetime import timedelta

import pytest

import pynori
from pynori import errors, limits
from pynori.api import unique
from pynori.client import reservations
from pynori.runtime.clock import SystemClock
from pynori.testing.server import LocalServer

TIMEOUT_S = 60
LATE_S = (limits.UNIQUE_LEASE_TIMEOUTS + 1) * TIMEOUT_S


class LateClock(SystemClock):
    def now(self):
        return super().now() + timedelta(seconds=LATE_S)

    def monotonic_ms(self):
        return super().monotonic_ms() + LATE_S * 1_000


@pytest.fixture(scope="module")
def local_server():
    with LocalServer() as server:
        yield server


@pytest.mark.parametrize("has_rival", [False, True])
def test_a_lease_that_has_ended_is_renewed_unless_a_rival_has_taken_the_value(local_server, monkeypatch, has_rival):
    with local_server.database() as name, pynori.open(f"{local_server.url}/{name}", timeout=TIMEOUT_S) as db:
        users = db.collection("Users", unique=["email"])
        check = unique.check

        def check_slowly(*arguments):
            check(*arguments)
            monkeypatch.setattr(unique, "check", check)
            monkeypatch.setattr(reservations, "_clock", LateClock())
            if has_rival:
                users.put({"email": "ada@example.com", "by": "rival"})

        monkeypatch.setattr(unique, "check", check_slowly)
        with pytest.raises(errors.RequestTimeout, match="another client has reserved") if has_rival else nullcontext():
            users.put({"email": "ada@example.com", "by": "first"})
        assert [user["by"] for user in users] == ["rival" if has_rival else "first"]
        with pytest.raises(errors.DuplicateValue):
            users.put({"email": "ada@example.com"})
