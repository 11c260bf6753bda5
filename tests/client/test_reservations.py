"""The reservation of a unique value lasts until its write, and no longer than its document has the value."""

from contextlib import nullcontext
from datetime import timedelta

import pytest

import pynori
from pynori import errors, limits
from pynori.client import reservations, unique_checks
from pynori.runtime.time.clock import SystemClock
from pynori.testing.server import LocalServer
from tests.api.contract.conftest import NAMES, create_sharded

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


@pytest.fixture
def address(local_server):
    """Of a sharded database, whose clients reserve unique values."""
    return create_sharded(local_server.url, next(NAMES))


@pytest.mark.parametrize("has_rival", [False, True])
def test_a_lease_that_has_ended_is_renewed_unless_a_rival_has_taken_the_value(address, monkeypatch, has_rival):
    with pynori.open(address, timeout=TIMEOUT_S) as db:
        users = db.collection("Users", unique=["email"])
        check = unique_checks.check

        def check_slowly(*arguments):
            check(*arguments)
            monkeypatch.setattr(unique_checks, "check", check)
            monkeypatch.setattr(reservations, "_clock", LateClock())
            if has_rival:
                users.put({"email": "ada@example.com", "by": "rival"})

        monkeypatch.setattr(unique_checks, "check", check_slowly)
        with pytest.raises(errors.RequestTimeout, match="another client has reserved") if has_rival else nullcontext():
            users.put({"email": "ada@example.com", "by": "first"})
        assert [user["by"] for user in users] == ["rival" if has_rival else "first"]
        with pytest.raises(errors.DuplicateValue):
            users.put({"email": "ada@example.com"})


@pytest.mark.parametrize("release", ["delete", "update"])
def test_a_reserved_value_can_be_given_up(address, release):
    with pynori.open(address) as db, pynori.open(address) as other:
        users = db.collection("Users", unique=["email"])
        takers = other.collection("Users", unique=["email"])
        id = users.put({"email": "ada@example.com"})
        with pytest.raises(errors.DuplicateValue):
            takers.put({"email": "ada@example.com"})
        if release == "delete":
            users.delete(id)
        else:
            users.update(id, email="lovelace@example.com")
        assert takers.put({"email": "ada@example.com"}) != id
        with pytest.raises(errors.DuplicateValue):
            users.put({"email": "ada@example.com"})
