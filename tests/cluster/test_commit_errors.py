"""A cluster-wide transaction that is committed, or may be, never gets an error that means "nothing was written"."""

import asyncio
import errno
import os
from unittest import mock

import pytest
from pynori_core import base

from pynori.cluster.consensus.store import Store
from pynori.server.parts import cluster_transactions, holds
from tests.cluster.cluster_of_nodes import make_leader, run
from tests.cluster.test_checked_versions import USERS, authors_of, converge, is_open_member
from tests.cluster.test_session_precedence import delay_proposals, kept_authors, put_command, save_all
from tests.http.conftest import Api
from tests.replication.test_links import pair, put
from tests.waiting import until


async def error_of(node, commands, status, query=""):
    """Send a cluster-wide transaction that must fail with a status, and return the message."""
    body = {"Commands": commands, "TransactionMode": "ClusterWide"}
    error = await Api(node.server, node.listener).json("POST", f"/databases/db/bulk_docs{query}", body, status)
    return error["Message"]


@pytest.mark.parametrize(("query", "status"), [("", 500), ("?raft-request-id=closed", 408)], ids=["no id", "id"])
def test_a_session_that_commits_after_its_database_has_closed_says_so(tmp_path, monkeypatch, query, status):
    """Clients repeat a request after status 408, which is safe only with an id."""
    monkeypatch.setattr(holds, "PROPOSER_SILENCE_S", 3_600)
    commands = [put_command("users/1", "session")]

    async def steps(cluster):
        nodes = a, b = await pair(cluster)
        is_checked, may_propose = delay_proposals(a)
        session = asyncio.create_task(error_of(a, commands, status, query))
        await is_checked.wait()
        await a.server.databases.set_disabled("db", True)
        await until(lambda: not any(map(is_open_member, nodes)))
        await a.server.databases.set_disabled("db", False)
        await until(lambda: all(map(is_open_member, nodes)))
        await put(a, "users/1", by="earlier", **USERS)  # A session gets its timestamp when it is proposed.
        may_propose.set()
        assert "the transaction is committed" in await session
        if query:
            await save_all(b, commands, query)
        await converge(nodes)
        assert [authors_of(node, "users/1") for node in nodes] == [["session"]] * 2
        assert "earlier" in await kept_authors(a)

    run(tmp_path, steps)


def test_an_error_of_the_engine_after_the_commit_says_so_and_is_retried(tmp_path):
    async def steps(cluster):
        nodes = a, _ = await pair(cluster)
        commands = [{"Type": "DELETE", "Id": "users/2"}, put_command("users/1", "session")]
        with mock.patch.object(cluster_transactions, "history", side_effect=base.DiskError("a page is unreadable")):
            assert "the transaction is committed" in await error_of(a, commands, 500)
            assert a.server.databases.find("db").transactions.problems()
        await until(lambda: all(authors_of(node, "users/1") == ["session"] for node in nodes))

    run(tmp_path, steps)


def test_a_full_disk_of_the_proposer_leaves_the_outcome_unknown(tmp_path):
    write = Store.write

    async def steps(cluster):
        a, b, c = await pair(cluster, 3)
        await make_leader(b, [a, c])

        def write_unless_full(store, work):
            if store is a.state.driver._store and any(b"reserved" in entry.data for entry in work.entries):
                raise base.DiskFull(os.strerror(errno.ENOSPC))
            write(store, work)

        command = {"Type": "CompareExchangePUT", "Id": "reserved", "Index": 0, "Document": {"Object": 1}}
        with mock.patch.object(Store, "write", write_unless_full):
            assert "it is not known whether" in await error_of(a, [command], 500)
        await until(lambda: b.state.compare_exchange.get("db", "reserved"))

    run(tmp_path, steps)
