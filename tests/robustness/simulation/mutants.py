"""Bugs planted in production code, one at a time, that the simulation of whole nodes must find.

    python -m tests.robustness.simulation.mutants [--seeds N] [NAME...]

The command plants each bug in a process of its own and reports what found it. `tests/planting.py` explains how.
"""

from __future__ import annotations

import argparse
import importlib
import sys

from tests.planting import Mutant, ask, one, plant

SEEDS_MAX = 100
SECONDS_MAX = 400
FIRST_SEED = 5_000

MUTANTS = {
    "link tells its vector as of after the last etag": one(
        "pynori.replication.outgoing",
        "step = sender.next_step(self._told(database.change_vector), database.last_etag, now)",
        "last_etag = database.last_etag\n"
        "            step = sender.next_step(self._told(database.change_vector), last_etag, now)",
    ),
    "acceptance leaves before the batch is durable": Mutant(
        "pynori.replication.incoming",
        (
            ("            applied = await database.apply_batch(made)",
             "            self.position = batch.position\n            self._accept()\n"
             "            applied = await database.apply_batch(made)"),
            ("            self._accept()\n            if applied.conflicts:", "            if applied.conflicts:"),
        ),
    ),
    "position is stored ahead of its items": one(
        "pynori.replication.incoming",
        "            applied = await database.apply_batch(made)\n",
        "            await database.apply_batch(database.frame_batch(b'', self.source, batch.position, ''))\n"
        "            applied = await database.apply_batch(made)\n",
    ),
    "answers to other nodes leave before the round is durable": Mutant(
        "pynori.cluster.consensus.driver",
        (
            ("            await self._loop.run_in_executor(self._executor, self._store.write, work)\n",
             "            for order in (*appends, *applies):\n                for response in order.responses:\n"
             "                    if response.target != self.node_id:\n"
             "                        self._send(response)\n"
             "            await self._loop.run_in_executor(self._executor, self._store.write, work)\n"),
        ),
    ),
    "entries are published before they are durable": Mutant(
        "pynori.cluster.consensus.driver",
        (
            ("            await self._loop.run_in_executor(self._executor, self._store.write, work)\n",
             "            if applied is not None:\n                self._publish(applied)\n"
             "            await self._loop.run_in_executor(self._executor, self._store.write, work)\n"),
            ("            self._publish(applied)\n        self._deliver", "        self._deliver"),
        ),
    ),
    "supervisor of a deposed leader acts": Mutant(
        "pynori.server.services.supervision",
        (("        term = driver.term if driver.is_leader else 0\n",
          "        term = driver.term if driver.is_leader or self._term else 0\n"),),
        missed="the state refuses decisions of another term",
    ),
    "reads are not confirmed by the leader": one(
        "pynori.cluster.consensus.driver",
        "        if self.is_alone:\n            return  # nothing is agreed on that is not applied here\n",
        "        return\n",
    ),
    "read does not wait until this node is as far as the leader": one(
        "pynori.cluster.consensus.driver",
        "                await self.wait_for_index(index, self.operation_s)\n",
        "",
    ),
    "change on its way when its node stops is called refused": one(
        "pynori.cluster.consensus.proposals",
        "            if waiting.sent_at:\n                message = f\"{reason}; it is not known",
        "            if False:\n                message = f\"{reason}; it is not known",
    ),
    "a transaction sets back what has seen it already": one(
        "pynori.server.parts.cluster_transactions",
        'if counted(vectors.get(command.id, ""), group) >= number:', "if False:",
        missed="instances come to the same again; tests/cluster/test_groups.py finds it",
    ),
    "place in the transactions is not kept with the documents": one(
        "pynori.server.parts.cluster_transactions",
        "        batch.set_position(POSITION, group[-1].index)\n", "",
        missed="applied twice in one order comes to the same; tests/server/test_cluster_transactions.py finds it",
    ),
    "proposal is repeated as a new one": one(
        "pynori.cluster.consensus.proposals",
        "            waiting.proposal.since = waiting.proposal.since or max(1, applied_index)\n", "",
        missed="the second application is refused by the index that a change expects",
    ),
    "group may lose its last member": one(
        "pynori.cluster.supervision.supervisor",
        "if reason is not None and any(self.is_fresh(other) for other in self.topology.members if other != tag):",
        "if reason is not None:",
        missed="tests/cluster/test_supervisor.py finds it",
    ),
    "new member need not have what its mentor has": one(
        "pynori.cluster.supervision.supervisor",
        "if wanted is None or mine is None or not change_vectors.covers(mine, wanted):",
        "if False:", missed="tests/cluster/test_supervisor.py finds it",
    ),
    "tombstones wait for nobody": one(
        "pynori.documents.tombstones", "        self._held[owner] = etag\n", "        self._held.pop(owner, None)\n",
        missed="few histories have deletions, purges and a long break; tests/indexes/test_departures.py finds it",
    ),
    "link that broke is not opened again": one(
        "pynori.replication.outgoing",
        "asyncio.timeout(pause_ms / 1_000):\n",
        "asyncio.timeout(pause_ms / 1_000 if not pause_ms > 400 else 1e9):\n",
    ),
    "the whole state comes beside what was there": one(
        "pynori.cluster.consensus.state_machine", "            table.clear()\n            table.update(loaded",
        "            table.update(loaded", missed="tests/cluster/test_nodes.py finds it",
    ),
    "an old copy keeps its id": one(
        "pynori.server.databases.old_copies",
        "if not comparison.missing or age is FileAge.CURRENT:", "if True:",
    ),
    "an old copy keeps what was deleted": one(
        "pynori.server.parts.replication", "        if not isinstance(purged, int) or", "        if True or",
    ),
    "an old copy votes": one(
        "pynori.cluster.consensus.vote_guard", "if self.stage is Stage.OFF:", "if True:",
    ),
    "an old copy believes what a heartbeat commits": one(
        "pynori.cluster.consensus.vote_guard", "        if heartbeat.commit <= applied or", "        if True or",
    ),
    "a change of extensions is a change of the content": one(
        "pynori.replication.outgoing", "            outgoing.frame,\n",
        "            __import__('tests.core.stripped_frames').core.stripped_frames\n"
        "            .without_content_versions(outgoing.frame),\n",
    ),
    "a wrong clock is believed": one(
        "pynori.parts.runner", "if task.needs_clock else", "if False else"
    ),
    "an expiry is an ordinary deletion": one(
        "pynori.documents.expiry", "    batch.flags = Flag.EXPIRED\n", ""
    ),
    "a request id is not kept": one(
        "pynori.http.handlers.request_ids", "write, Receipt(id.name, digest))",
        "write, Receipt(id.name[:8] + request.server.rand.random_bytes(16), digest))",
    ),
    "a stopping node cuts the saves that wait": Mutant(
        "pynori.http.connection.listener",
        (("        self.stored_waits.end()\n", ""), ("            connection.give_up()\n", "            pass\n")),
    ),
    "silent connections are kept": one(
        "pynori.runtime.net.channel", "if now - self._heard_at > silence_s:", "if False:"
    ),
}  # fmt: skip
# Each takes away one guard against an operator's slips, and is looked for in the runs that have an operator.
GUARDS = {
    "an instance goes without a hand-over": one(
        "pynori.cluster.model.hand_over",
        "for keeper in keepers if survey.can_keep(keeper, needed)]",
        "for keeper in keepers]",
    ),
    "a retired instance takes writes": one(
        "pynori.server.databases.open_databases", "            if found.is_retired:", "            if False:"
    ),
    "a retirement need not be of the current topology": one(
        "pynori.cluster.commands.databases",
        'if stamp != fields["expected_index"]:',
        "if False:",
    ),
    "the supervisor finishes a removal without a hand-over": one(
        "pynori.cluster.supervision.supervisor",
        "if theirs is not None and change_vectors.covers(theirs, mine):\n                    if not terms",
        "if theirs is not None:\n                    if not terms",
    ),
    "the files of a silent instance are deleted": one(
        "pynori.cluster.model.hand_over",
        'return Delete(keeper, survey.vector(keeper) or "",',
        "return Delete(keeper, None,",
    ),
    "a node leaves without a hand-over": Mutant(
        "pynori.cluster.state.nodes",
        (
            ("call.silent, False)", "call.silent, True)"),
            ("sorted(losses) if force else []", "state.records.names()"),
        ),
    ),
    "a node leaves without a live majority": one(
        "pynori.cluster.commands.removals",
        "if len(staying) - len(silent) < topology.quorum(len(staying)):",
        "if False:",
    ),
    "the only node of a database is removed unasked": one(
        "pynori.server.databases.databases", "if keeps_database or ", "if "
    ),
    "a clone starts beside its original": one(
        "pynori.server.services.addresses", "if not is_in_place and await self._has_this_node(url):", "if False:"
    ),
    "a clone is taken for a node that has moved": one(
        "pynori.cluster.consensus.channels", "if original in (None, url):", "if True:"
    ),
    "a hanging disk is not noticed": one("pynori.server.services.file_watch", "if hangs != writer.hangs:", "if False:"),
    "a node with a hanging disk keeps the lead": one(
        "pynori.server.services.file_watch", "if self._hanging() and driver.is_leader:", "if False:"
    ),
}
# These are looked for in the runs of a sharded database.
SHARDING = {
    "an intent is not stored": one(
        "pynori.sharding.strong.participant",
        "    write_agreed_note(taking, INTENTS, id, msgspec.msgpack.encode(intent))\n",
        "",
    ),
    "the writer of an only copy ignores locks": one(
        "pynori.server.parts.sharding.instance", "enforce_locks(True)", "enforce_locks(False)"
    ),
}
# These are found by `strong_world.py`.
STRONG = {
    "an offer is appended at any position": one(
        "pynori.strong.machine", "command.entry.parent_id != head.last_id", "False"
    ),
    "a strong read passes no barrier": one(
        "pynori.http.strong.rules", "request.is_inner or accepts_stale(request)", "True"
    ),
    "a barrier asks only the local replica": one("pynori.strong.sequence", "READ, ReadAfter", "STALE, ReadAfter"),
    "a barrier does not wait for the writer": one(
        "pynori.strong.follower", "while self.position < page.last_number:", "while False:"
    ),
    "a pending commit is appended whatever its decision": one("pynori.strong.machine", "if command.holds:", "if True:"),
}
# These are found by `strong_scenes.py`.
STRONG_SCENES = {
    "a reader joins a barrier that has begun": one("pynori.strong.follower", "        self._readers = []\n", ""),
    "a refusal is not confirmed": one(
        "pynori.strong.member", "return offer.position >= self._confirmed_number", "return True"
    ),
    "an offer with an unknown outcome is accepted": one(
        "pynori.strong.member",
        'self._gate.fail(True, f"the write may or may not be stored: {error.message}")',
        "self._gate.accept(commit_id)",
    ),
    "an offer with an unknown outcome is reported as not written": one(
        "pynori.strong.member", 'self._gate.fail(True, f"', 'self._gate.fail(False, f"'
    ),
    "commits are trimmed before all members have them": one(
        "pynori.strong.machine",
        "        if trimmed <= head.trimmed:",
        "        trimmed = head.last_number\n        if trimmed <= head.trimmed:",
    ),
    "a commit overtakes a pending one": one(
        "pynori.strong.machine", "head.is_ended or state.pending:", "head.is_ended:"
    ),
}
MUTANTS |= GUARDS | SHARDING | STRONG | STRONG_SCENES


def hunt(package: str, mutant: Mutant, seeds: int, first_seed: int | None = None) -> str:
    """Plant a bug in this process, and run seeds until one fails. Return the count and the failure as table cells."""
    plant(mutant)
    tables = {"sharded_world": SHARDING, "strong_world": STRONG, "strong_scenes": STRONG_SCENES}
    module = next((name for name, table in tables.items() if mutant in table.values()), "world")
    world = importlib.import_module(f"{package}.{module}")
    if first_seed is None:
        first_seed = world.OPERATED_FROM if mutant in GUARDS.values() else FIRST_SEED
    for number in range(seeds):
        failure = world.run(first_seed + number).failure
        if failure:
            return f"{number + 1} | {failure[:140]}"
    return f"- | not found within {seeds} seeds"


def main(package: str, mutants: dict[str, Mutant], description: str | None) -> int:
    """Hunt each mutant in a process of its own, and return 1 if one survives that should have been found.

    `package` names the simulation. It has a module `world` to run, and a module `mutants` that calls this function.
    """
    arguments = argparse.ArgumentParser(description=description)
    arguments.add_argument("--seeds", type=int, default=SEEDS_MAX)
    arguments.add_argument("--first-seed", type=int, help="with --hunt")
    arguments.add_argument("--hunt", action="store_true", help="in this process, and only the outcome")
    arguments.add_argument("names", nargs="*")
    options = arguments.parse_args()
    if options.hunt:
        print(hunt(package, mutants[options.names[0]], options.seeds, options.first_seed))
        return 0
    survivors = 0
    print("| planted bug | seeds | found by |\n| --- | --- | --- |")
    for name in options.names or mutants:
        words = ("--hunt", "--seeds", str(options.seeds), name)
        outcome = ask(f"{package}.mutants", *words, seconds=SECONDS_MAX)
        outcome = outcome or f"- | not found within {SECONDS_MAX} s"
        survivors += outcome.startswith("-") and not mutants[name].missed
        print(f"| {name} | {outcome} |", flush=True)
    return int(survivors > 0)


if __name__ == "__main__":
    sys.exit(main("tests.robustness.simulation", MUTANTS, __doc__))
