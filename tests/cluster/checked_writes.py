"""A client whose writes the cluster agrees on after a trial, as stored logs may hold them.

It drives `Agreement` directly, so that one test can mix such writes with sessions that have precedence.
"""

import asyncio

import pynori
from pynori.api.records import ReceivedResult
from pynori.http.batch.agreement import Agreement, Trial
from pynori.http.handlers.cluster_batches import apply_here


async def commit_checked(node, transaction):
    opened = node.server.databases.find("db")
    commands, checks = transaction.commands, transaction.checks or {}
    documents = [{"id": c.id, "document": c.body and bytes(c.body).decode(), "guard": None} for c in commands]

    def make_trial():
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
        return Trial(batch, writes)

    def propose(bases):
        return node.state.transactions.propose_on(bases, "db", [], documents, "")

    await node.state.driver.read_barrier()
    agreement = Agreement(node.server, opened, is_long=False)
    agreed = agreement.commit_checked([*checks, *(command.id for command in commands)], make_trial, propose)
    index, results = await apply_here(opened, agreed, documents)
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
