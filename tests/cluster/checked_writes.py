"""A client whose writes the cluster agrees on after a trial, as stored logs may hold them.

It drives `Agreement` directly, so that one test can mix such writes with sessions that have precedence.
"""

import asyncio

import pynori
from pynori.api.records import ReceivedResult
from pynori.cluster.model.compare_exchange import Basis
from pynori.documents.locks import Holder, Lock
from pynori.documents.trial import try_batch
from pynori.http.batch.agreement import Agreement
from pynori.http.handlers.cluster_batches import apply_here


async def hold(opened, hold_id, trial, writes):
    """Hold the documents of a batch that the writer accepts. Return the raft index and the versions for a basis."""

    async def check():
        versions = await opened.holds.read_versions(writes)
        await try_batch(opened.database, trial)
        return versions

    return await opened.holds.take(hold_id, Lock(trial, holder=Holder.CLUSTER_TRANSACTION), check)


async def commit_checked(node, transaction):
    opened = node.server.databases.find("db")
    commands, checks = transaction.commands, transaction.checks or {}
    documents = [{"id": c.id, "document": c.body and bytes(c.body).decode(), "guard": None} for c in commands]

    async def attempt(hold_id):
        batch, writes = opened.database.batch(), {}
        for id, change_vector in checks.items():
            batch.check(id, change_vector)
        for command in commands:
            deletes = writes.setdefault(command.id, [])
            if command.body is None:
                batch.delete(command.id, command.expected)
                deletes.append(None)
            else:
                batch.put(command.id, command.body, command.expected)
        since, versions = await hold(opened, hold_id, batch, writes)
        basis = Basis("db", opened.group_id, node.state.node_tag, since, [*checks, *writes], versions)
        return await node.state.transactions.propose_on([basis], "db", [], documents, "")

    await node.state.driver.read_barrier()
    agreement = Agreement(node.server, opened, is_long=False)
    index, results = await apply_here(opened, agreement.repeat_until_current(attempt), documents)
    await agreement.end_hold(index)
    return [
        ReceivedResult("PUT", command.id, result.change_vector)
        if command.body is not None
        else ReceivedResult("DELETE", command.id, result.change_vector or "", deleted=bool(result.change_vector))
        for command, result in zip(commands, results, strict=True)
    ]


def open_at(node):
    """Return a client that knows only one node."""
    db = pynori.open(f"{node.server.url}/db")
    router = db.backend.router
    router.nodes = [listed for listed in router.nodes if listed.url == node.server.url]
    router._discovery.again = lambda tried: None
    router._refresh = lambda node: None
    return db


async def write_at(node, write):
    """Call `write` with a client of one node, which has applied all transactions, and return its result."""
    loop = asyncio.get_running_loop()
    await node.state.driver.read_barrier()
    await node.server.databases.find("db").holds.catch_up(node.state.raft_index)

    def commit(transaction):
        return asyncio.run_coroutine_threadsafe(commit_checked(node, transaction), loop).result()

    def call():
        with open_at(node) as db:
            db.backend._edits._are_refused = True
            db.backend.write = commit
            return write(db)

    return await asyncio.to_thread(call)
