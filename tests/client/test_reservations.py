"""The reservation of a unique value lasts until its write, and no longer than its document has the value."""

from contextlib import nullcontext
from datetime import timedelta

import pytest

import pynori
from pynori import errors, limits
from pynori.client import reservations, unique_checks
from pynori.runtime.time.clock import SystemClock
from pynori.server.parts.unique_rules import DatabaseUniqueRules
from pynori.testing.server import LocalServer

TIMEOUT_S = 60
LATE_S = (limits.UNIQUE_LEASE_TIMEOUTS + 1) * TIMEOUT_S


class LateClock(SystemClock):
    def now(self):
        return super().now() + timedelta(seconds=LATE_S)

    def monotonic_ms(self):
        return super().monotonic_ms() + LATE_S * 1_000


@pytest.fixture(autouse=True)
def several_writers(monkeypatch):
    """Have clients reserve values on a single server too, with no check by its writer."""
    monkeypatch.setattr("pynori.documents.database.Database.enforce_unique", lambda database, rules: None)
    monkeypatch.setattr(DatabaseUniqueRules, "has_one_writer", False)


@pytest.fixture(scope="module")
def local_server():
    with LocalServer() as server:
        yield server


@pytest.mark.parametrize("has_rival", [False, True])
def test_a_lease_that_has_ended_is_renewed_unless_a_rival_has_taken_the_value(local_server, monkeypatch, has_rival):
    with local_server.database() as name, pynori.open(f"{local_server.url}/{name}", timeout=TIMEOUT_S) as db:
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


@pytest.mark.parametrize("is_taker_cluster_wide", [False, True])
@pytest.mark.parametrize("release", ["delete", "update"])
def test_a_value_of_a_cluster_wide_write_can_be_given_up(local_server, is_taker_cluster_wide, release):
    with (
        local_server.database() as name,
        pynori.open(f"{local_server.url}/{name}", cluster_wide=True) as db,
        pynori.open(f"{local_server.url}/{name}", cluster_wide=is_taker_cluster_wide) as other,
    ):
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
