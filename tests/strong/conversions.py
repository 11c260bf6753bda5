"""Converting databases in tests."""

from tests.waiting import wait_until

PATH = "/admin/databases/consistency"


def status_of(database):
    return database.server.ask("GET", PATH, name=database.name)


def ask_for(database, mode):
    database.server.ask("POST", PATH, name=database.name, mode=mode)


def wait_for_mode(database, mode):
    def has_mode():
        status = status_of(database)
        assert (status["Consistency"], status["IsConverting"]) == (mode, False), status
        return True

    wait_until(has_mode, ignore=(AssertionError,))


def convert(database, mode):
    ask_for(database, mode)
    wait_for_mode(database, mode)


def assert_members_equal(database):
    report = database.server.ask("POST", "/admin/databases/verify", name=database.name)
    assert not (report["Differences"] or report["Behind"] or report["NotCompared"]), report


def wait_for_members(database, count):
    def members():
        return database.server.ask("GET", "/admin/databases", name=database.name)["Topology"]["Members"]

    wait_until(lambda: len(members()) == count)
