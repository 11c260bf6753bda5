"""Cluster-wide transactions reach their database: after a restart, once, in order, whatever stands in their way."""

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import uvloop

from pynori import limits
from pynori.config import Settings
from pynori.documents.database import Database
from pynori.documents.revisions import history
from pynori.errors import ClusterTransactionConcurrency, NoLeader, StorageFailed
from pynori.server.parts.cluster_transactions import POSITION
from pynori.server.server import Server
from tests.waiting import until


def document(id: str, collection: str, guard: int = 0, **fields: Any) -> dict[str, Any]:
    pairs = "".join(f'"{name}":{value},' for name, value in fields.items())
    return {"id": id, "guard": guard, "document": f'{{{pairs}"@metadata":{{"@collection":"{collection}"}}}}'}


async def started(directory: Path) -> Server:
    return await Server.start(Settings(data_dir=directory, server_url="http://127.0.0.1:0"))


def test_what_was_agreed_on_before_a_restart_is_applied_after_it(tmp_path: Path) -> None:
    """A transaction that the cluster took and no instance has applied is there after the next start, and only once."""

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        first = await server.state.transactions.propose("db", [], [document("users/1", "Users", n=1)], True)
        second = await server.state.transactions.propose("db", [], [document("users/1", "Users", first, n=2)], True)
        assert server.databases.find("db").database.get("users/1") is None
        await server.stop()
        etags = []
        for _ in range(2):
            server = await started(tmp_path)
            database = server.databases.find("db").database
            found = database.get("users/1")
            assert found is not None and b'"n":2' in found.json
            assert found.change_vector.startswith("RAFT:2-") and f"TRXN:{second}-" in found.change_vector
            assert database.position(POSITION) == second
            etags.append(database.last_etag)
            await server.stop()
        assert etags[0] == etags[1] == 2

    uvloop.run(main())


def test_a_document_of_another_collection_makes_room(tmp_path: Path) -> None:
    """What the cluster agreed on holds against a document that one node has put into another collection."""

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        found = server.databases.find("db")
        await found.database.put("users/1", b'{"@metadata":{"@collection":"Others"}}')
        wanted = [document("users/1", "Users"), document("u/2", "Users")]
        _, results = await found.transactions.run(server.state.transactions.propose("db", [], wanted, True))
        assert [(each.kind, each.id, each.collection) for each in results] == [
            ("PUT", "users/1", "Users"), ("PUT", "u/2", "Users"),
        ]  # fmt: skip
        assert found.database.collections() == {"Users": 2}
        await server.stop()

    uvloop.run(main())


def test_a_transaction_whose_client_has_left_does_not_undo_later_writes(tmp_path: Path) -> None:
    """The request is cancelled just as the cluster agrees."""

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        found, propose = server.databases.find("db"), server.state.transactions.propose

        async def proposal() -> int:
            index = await propose("db", [], [document("users/1", "Users", n=1)], False)
            request.cancel()
            await asyncio.sleep(0)
            return index

        request = asyncio.create_task(found.transactions.run(proposal()))
        await asyncio.wait([request])
        await until(lambda: not found.transactions.is_busy())
        await found.database.put("users/1", b'{"n":2,"@metadata":{"@collection":"Users"}}')
        await found.transactions.run(propose("db", [], [document("users/2", "Users")], False))
        stored = found.database.get("users/1").json
        await server.stop()
        assert b'"n":2' in stored

    uvloop.run(main())


def test_a_caller_is_cancelled_with_the_work_that_it_waits_for(tmp_path: Path) -> None:
    """Otherwise it would wait for ever."""

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        transactions = server.databases.find("db").transactions
        proposal: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        request = asyncio.create_task(transactions.run(proposal))
        await until(transactions.is_busy)
        proposal.cancel()
        await until(request.done)
        assert request.cancelled()
        assert not transactions.is_busy()
        await server.stop()

    uvloop.run(main())


def test_large_transactions_beside_small_ones(tmp_path: Path) -> None:
    """Threads apply them, in the order of the log; a watcher of the values hears of them."""

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        found = server.databases.find("db")
        many = [document(f"users/{number}", "Users") for number in range(3 * limits.GIL_STEP_ITEMS)]
        more = [document(f"more/{each['id']}", "More") for each in many]
        proposals = [many, [document("others/1", "Others")], many[-1:], more]
        outcomes = await asyncio.gather(
            *(found.transactions.run(server.state.transactions.propose("db", [], each, True)) for each in proposals),
            return_exceptions=True,
        )
        assert isinstance(outcomes.pop(2), ClusterTransactionConcurrency) and proposals.pop(2)
        for sent, (_, results) in zip(proposals, outcomes, strict=True):
            assert [each.id for each in results] == [each["id"] for each in sent]
        assert server.state.compare_exchange.count("db") == 2 * len(many) + 1
        assert found.database.value_changes > 0
        await server.stop()

    uvloop.run(main())


def test_what_is_applied_leaves_the_state(tmp_path: Path) -> None:
    """The state keeps at most some of the transactions that were applied, and their results are not kept at all."""

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        found = server.databases.find("db")
        for number in range(150):
            proposal = server.state.transactions.propose("db", [], [document(f"users/{number}", "Users")], False)
            assert len((await found.transactions.run(proposal))[1]) == 1
        assert len(server.state.transactions.oldest("db", 1000, 0)) <= 66
        assert found.transactions._results == {} and found.database.collections() == {"Users": 150}
        await server.stop()

    uvloop.run(main())


def test_a_report_that_fails_does_not_fail_what_was_applied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a leader nobody can be told what is applied: it is applied all the same, and told with the next."""
    monkeypatch.setattr(limits, "CLUSTER_TRANSACTIONS_REPORTED", 1)

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        found, state = server.databases.find("db"), server.state
        told: list[int] = []

        async def refuse(db: str, until: int) -> None:
            told.append(until)
            if len(told) == 1:
                raise NoLeader("The cluster has no leader at present")

        monkeypatch.setattr(state.transactions, "applied", refuse)
        indexes = []
        for number in range(2):
            proposal = state.transactions.propose("db", [], [document(f"users/{number}", "Users")], False)
            index, results = await found.transactions.run(proposal)
            assert [each.id for each in results] == [f"users/{number}"]
            indexes.append(index)
            await until(lambda: not found.transactions.is_busy())
        assert told == indexes
        await server.stop()

    uvloop.run(main())


def test_callers_that_wait_together_get_their_own_results_or_errors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There are more of them than one step applies. While writes fail, none is told that it was applied."""
    count = 2 * limits.CLUSTER_TRANSACTIONS_STEP + 5

    async def fail(database: Database, batch: object) -> None:
        raise StorageFailed("the disk has failed")

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db"}, 1)
        opened = server.databases.find("db")

        async def save(id: str) -> list[str]:
            proposal = server.state.transactions.propose("db", [], [document(id, "Users")], True)
            _, results = await opened.transactions.run(proposal)
            assert opened.database.head(id) is not None
            return [result.id for result in results]

        with monkeypatch.context() as patches:
            patches.setattr(Database, "submit_accepted", fail)
            errors = await asyncio.gather(*(save(f"early/{n}") for n in range(count)), return_exceptions=True)
        assert all(isinstance(error, StorageFailed) for error in errors)
        for prefix in ("repaired", "late"):
            ids = [f"{prefix}/{number}" for number in range(count)]
            assert await asyncio.gather(*map(save, ids)) == [[id] for id in ids]
        assert opened.database.collections() == {"Users": 3 * count} and not opened.transactions.problems()
        await server.stop()

    uvloop.run(main())


@pytest.mark.parametrize("is_deletion", [False, True])
@pytest.mark.parametrize("is_committed", [False, True])
def test_a_transaction_gets_a_later_revision_than_a_save_that_it_replaces(tmp_path, is_deletion, is_committed) -> None:
    """The save comes between the agreement and its application, and may still be waiting for the writer."""

    async def main() -> None:
        server = await started(tmp_path)
        await server.databases.create({"DatabaseName": "db", "Revisions": {"Default": {"Disabled": False}}}, 1)
        found = server.databases.find("db")
        database = found.database
        await database.put("users/1", b'{"n":1}')
        async with found.transactions.standing_still() as apply_until:
            index = await server.state.transactions.propose("db", [], [document("users/1", "Users", n=3)], True)
            save = database.delete("users/1") if is_deletion else database.put("users/1", b'{"n":2}')
            if is_committed:
                await save
            await asyncio.gather(save, apply_until(index))
        with closing(database.snapshot()) as snapshot:
            revisions = [head.change_vector for head in history(snapshot, "users/1")]
        assert b'"n":3' in database.get("users/1").json
        assert len(revisions) == 3 and revisions[0] == database.get("users/1").change_vector
        await server.stop()

    uvloop.run(main())
