"""Drives the Raft core of the cluster's state: it passes in messages, ticks and proposals, and carries out the results.

The *core* (`pynori.cluster.raft`) does no I/O and runs on the event loop. After each input, `_pump` takes its output,
sends its messages, and queues its *orders* to store and to apply entries.

A writer task carries out the orders in *rounds*. A round is one transaction and one sync, in a thread, for all that has
been queued meanwhile: new entries, term and vote, and the changes of the entries that are applied. Only when it is
durable do the tables show the changes, responses leave for other nodes, and proposers get their results. So the loop
never waits for a disk, and one sync serves many commands.

Messages to and from the core pass through a recovery guard (`vote_guard.py`), in case the files are an old copy.

Invariants: the tables never hold what is not durable. `applied_index` is the index of the last durable applied entry.
After a failed write the state of the disk is unknown, so this node takes no part until it is opened again.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.commands.view import Fields
from pynori.cluster.consensus import bound_requests, preconditions
from pynori.cluster.consensus.proposals import Agreed, Proposals
from pynori.cluster.consensus.raft_log import RaftLog
from pynori.cluster.consensus.reads import ReadBarriers
from pynori.cluster.consensus.state_machine import Applied, StateMachine
from pynori.cluster.consensus.state_transfer import StateReceiver, StateSender
from pynori.cluster.consensus.storage_orders import StorageOrders, stored_by
from pynori.cluster.consensus.store import Changed, Loaded, Round, Store
from pynori.cluster.consensus.transport import Transport
from pynori.cluster.consensus.vote_guard import READ_CONTEXT, UNCONFIRMED_TERMS, Cause, VoteGuard
from pynori.cluster.raft.describe import Level, Sentence
from pynori.cluster.raft.membership import MembershipChange
from pynori.cluster.raft.node import RaftNode, Status
from pynori.cluster.raft.options import Options
from pynori.cluster.raft.types import (
    APPEND_THREAD,
    APPLY_THREAD,
    Entry,
    EntryKind,
    InvariantBroken,
    Membership,
    Message,
    MessageKind,
    MessageRefused,
    ProposalDropped,
    RaftSnapshot,
)
from pynori.errors import NoLeader, RequestTimeout, StorageFailed, Unavailable, from_engine
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand


class Leaders:
    """The leaders that this node has known since its start. Times are seconds of the event loop."""

    def __init__(self, wait_s: float) -> None:
        """`wait_s` is how long it may take to get a new leader, which is longer than one election."""
        self._wait_s = wait_s
        self._last = 0
        self._gone_since: float | None = None  # since when there is no leader; None if there is one, or never was
        self._heard_at = 0.0  # when the leader spoke last
        self.changes = 0  # how often the leader has changed; the first leader is not counted

    @property
    def has_any(self) -> bool:
        """Whether a leader has been known since the start."""
        return self._last != 0

    def see(self, leader: int, now: float) -> bool:
        """Record the leader that the core knows (0: none), and return whether it is a new leader."""
        if leader:
            self._gone_since = None
        elif not self._gone_since:
            self._gone_since = now
        if not leader or leader == self._last:
            return False
        self.changes += self._last != 0
        self._last = leader
        return True

    def hear(self, now: float) -> None:
        """Record that a message has come from the leader, which is another node."""
        self._heard_at = now

    def check(self, now: float, voters: int, wait_s_min: float) -> None:
        """Raise NoLeader when there has been none for a while, and for at least `wait_s_min`."""
        if self._gone_since is not None and now - self._gone_since > max(self._wait_s, wait_s_min):
            raise NoLeader(
                f"the cluster has no leader: this node cannot reach a majority of its {voters} voting members"
            )

    def is_cut_off(self, leader: int, now: float) -> bool:
        """Return whether this node has not heard from a leader for so long that it may have missed decisions."""
        if leader:
            # A node without a vote never starts an election, so its core would believe in a lost leader for ever.
            return now - self._heard_at > self._wait_s
        return not self._last or self._gone_since is None or now - self._gone_since > self._wait_s


class Driver:
    """This node's member of the cluster's Raft group. It belongs to one event loop."""

    def __init__(
        self, store: Store, loaded: Loaded, node_id: int, rand: Rand, election_ms: int, operation_ms: int
    ) -> None:
        self.operation_s = operation_ms / 1_000  # how long a caller waits for the cluster
        self._tick_s = election_ms / limits.RAFT_ELECTION_TICKS / 1_000
        self.leaders = Leaders(max(limits.LEADERLESS_WAIT_MS, 4 * election_ms) / 1_000)
        self.applied_index = loaded.applied
        self.promise_count = loaded.promise_count
        self.rounds_begun = self.rounds_written = 0  # they differ while the disk has a write
        self.on_publish: Callable[[Changed], None] = lambda changed: None
        self.on_promise: Callable[[], None] = lambda: None  # one is durable, and no other node has heard of it yet
        self.on_leader: Callable[[], None] = lambda: None
        self.on_guard_change: Callable[[], None] = lambda: None  # the guard has begun or ended
        self.node_id = node_id
        self._store = store
        self._log = RaftLog(loaded, self._want_snapshot)
        self.guard = VoteGuard(self._log, 4 * election_ms / 1_000)
        self.outgrown_at = -math.inf  # when a leader last spoke to this node, which takes itself to be alone
        self.is_forked = False  # a leader has other entries than this node has applied
        self._events = deque[tuple[float, str]](maxlen=limits.RAFT_EVENTS_KEPT)
        self._loop = asyncio.get_running_loop()
        self._node = RaftNode(
            Options(
                node_id=node_id, random_ticks=rand.below, election_ticks=limits.RAFT_ELECTION_TICKS,
                heartbeat_ticks=limits.RAFT_HEARTBEAT_TICKS,
                applied=loaded.applied, asynchronous_storage=True, pre_vote=True, check_quorum=True,
                uncommitted_bytes_max=limits.RAFT_UNCOMMITTED_BYTES_MAX, step_down_on_removal=True,
                window_count_max=limits.RAFT_WINDOW_COUNT_MAX, listener=self._hear,
            ),
            self._log,
        )  # fmt: skip
        self.transport = Transport(self._receive, self._unreachable)
        self._state_sender = StateSender(
            store, self.transport.hello, self.transport.url, self._state_sent, lambda: self.transport.tls
        )
        process = int.from_bytes(rand.random_bytes(7), "big")
        self._proposals = Proposals(process, max(operation_ms, 6 * election_ms) / 1_000)
        self._state_machine = StateMachine(loaded, store, process, self._change_membership)
        self._is_take_scheduled = False  # a call of `_take` is scheduled
        self._orders = StorageOrders()
        self._writer: asyncio.Task[None] | None = None
        self._failure: BaseException | None = None
        self._closed = False
        self._index_waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._reads = ReadBarriers(process.to_bytes(8, "big"), self._node.read_index)
        self._snapshot_wanted = False
        self._tasks = Tasks()
        # One thread: transactions of the store follow one another by its own rule, a second could only wait.
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="pynori-state")
        self._state_receiver = StateReceiver(store, self._executor, self._receive_state)
        self._next_tick: asyncio.TimerHandle | None = None
        self._ticked_at = self._loop.time()  # up to where a follower has counted the ticks since its leader spoke

    def start(self) -> None:
        """Start taking part in Raft. A node that is alone becomes the leader at once."""
        self._look_at_guard()
        if self.is_alone:
            self._node.campaign()
        self._pump()
        self._schedule_tick()
        self._state_receiver.clear_soon()

    # ------------------------------------------------------------ what is known

    @property
    def leader_id(self) -> int:
        """Raft id of the leader; 0: none is known."""
        return self._node.leader

    @property
    def hears_leader(self) -> bool:
        """Whether another node leads, and has spoken within the election time."""
        if self._follows_quietly():
            self._count_ticks()
        return self._follows_quietly()

    @property
    def is_leader(self) -> bool:
        return self._node.is_leader

    @property
    def term(self) -> int:
        return self._node.term

    @property
    def role(self) -> str:
        return self._node.status().soft_state.role.name.title().replace("_", "")

    @property
    def membership(self) -> Membership:
        return self._node.membership

    @property
    def is_alone(self) -> bool:
        """Whether this node is the only member of its cluster, and therefore knows everything that is committed."""
        return self._node.membership.members() == {self.node_id}

    @property
    def is_only_voter(self) -> bool:
        """Whether this node is a majority by itself. Unlike one that is alone, it may have watchers."""
        return self._node.membership.all_voters() == {self.node_id}

    @property
    def is_busy(self) -> bool:
        """Whether something that was proposed here is still on its way."""
        return self._proposals.has_any

    @property
    def is_cut_off(self) -> bool:
        """Whether a majority may have been committing entries for a while without this node hearing of it.

        This is true until the first leader is known, when no leader has been heard for longer than an election takes,
        and after a failed write.
        """
        if self._failure is not None or self.is_alone:
            return self._failure is not None
        leader = self._node.leader
        # A leader steps down when a majority stops responding, so it is never cut off.
        return leader != self.node_id and self.leaders.is_cut_off(leader, self._loop.time())

    @property
    def failure(self) -> BaseException | None:
        """Why this node takes no part any more, or None."""
        return self._failure

    def behind(self, node_id: int) -> int | None:
        """Return how many entries a node lacks, or None if it has not acknowledged any, or this node does not lead."""
        progress = self._node.status().progress.get(node_id)
        return None if progress is None or not progress.match else self._log.last_index() - progress.match

    def inspect(self) -> tuple[Status, RaftLog]:
        """Return the Raft status and log together, for reports. The caller must not change them."""
        return self._node.status(), self._log

    def events(self) -> list[tuple[float, str]]:
        """Return the core's recent log lines about elections and the like, each after its age in seconds."""
        return [(self._loop.time() - at, text) for at, text in self._events]

    def _hear(self, sentence: Sentence, values: tuple[object, ...]) -> None:
        """Keep a log line of the core for `events`, unless it is only for debugging."""
        if sentence.level > Level.DEBUG:
            text = sentence.text(values)
            self._events.append((self._loop.time(), text))
            log.debug("raft", text)

    # ------------------------------------------------------------ proposing

    async def propose(self, name: str, fields: Fields, version: int = 1) -> Agreed:
        """Propose a command, wait until it is applied on this node, and return its raft index and its result.

        Raises: the command's own error, after which the state is unchanged; NoLeader, Overloaded, LimitExceeded or
            StorageFailed; OutcomeNotKnown if the command may or may not be applied.
        """
        precondition = preconditions.CURRENT.get()
        if precondition is not None and precondition.guards(name, fields):
            return await precondition.propose(self._state_machine.tables, self._propose, name, fields, version)
        return await self._propose(name, fields, version)

    async def _propose(self, name: str, fields: Fields, version: int) -> Agreed:
        self._check_open()
        self._check_leader_is_heard()
        number = self._proposals.add(name, version, bound_requests.with_binding(name, fields))
        self._take_soon()
        return await self._proposals.result(number)

    async def read_barrier(self) -> None:
        """Wait until everything that was committed before this call is applied here.

        A read of the state after that is linearizable. Raises: NoLeader, RequestTimeout, Overloaded.
        """
        self._check_open()
        if self.is_alone:
            return  # nothing is agreed on that is not applied here
        self._check_leader_is_heard()
        future: asyncio.Future[int] = self._loop.create_future()
        self._reads.add(future)
        self._take_soon()
        try:
            async with asyncio.timeout(self.operation_s):
                index = await future
                await self.wait_for_index(index, self.operation_s)
        except TimeoutError:
            raise RequestTimeout("the cluster's leader did not confirm the read in time. Try again.") from None

    def propose_change(self, change: MembershipChange) -> None:
        """Propose a membership change without waiting. The topology shows if it was applied. Raises: NoLeader."""
        self._check_open()
        try:
            self._node.propose_change(change)
        except ProposalDropped:
            self._check_leader()
            raise NoLeader("the cluster has no leader: a majority of its voting members has to elect one") from None
        self._pump()

    def step_down(self, among: Set[int] | None = None) -> bool:
        """Begin to transfer the lead to the connected voter that lags least. `among` limits the choice.

        Returns False if this node does not lead, or if there is no such voter.
        """
        connected = self.transport.connected()
        voters = (voter for voter in self._node.membership.voters if voter != self.node_id and connected.get(voter))
        candidates = (voter for voter in voters if among is None or voter in among)
        lags = {voter: lag for voter in candidates if (lag := self.behind(voter)) is not None}
        if not (self._node.is_leader and lags):
            return False
        self._node.transfer_leader(min(lags, key=lambda voter: lags[voter]))
        self._pump()
        return True

    def _check_open(self) -> None:
        if self._closed:
            raise Unavailable("the server is stopping")
        if self._failure is not None:
            raise StorageFailed(f"the cluster's state cannot be changed, because a write failed: {self._failure}")

    def _check_leader(self) -> None:
        """Raise NoLeader when there has been none for a while. A node that is alone only waits for its own disk.

        Split votes and slow disks prolong an election. So while a majority is connected, it gets a caller's whole time.
        """
        if self.is_alone or self._node.leader:
            return
        voters = self._node.membership.voters
        connected = self.transport.connected()
        reached_count = sum(voter == self.node_id or connected.get(voter, False) for voter in voters)
        wait_s_min = self.operation_s if 2 * reached_count > len(voters) else 0.0
        self.leaders.check(self._loop.time(), len(voters), wait_s_min)

    def _check_leader_is_heard(self) -> None:
        """Do `_check_leader`, and also raise NoLeader if this node has no vote and is cut off.

        The Raft core of a node without a vote never notices that its leader is lost.
        """
        self._check_leader()
        voters = self._node.membership.voters
        if self._node.leader and self.node_id not in voters and self.is_cut_off:
            raise NoLeader(
                f"this node does not hear from a leader. Check that a majority of the {len(voters)} voting members "
                "is running and reachable."
            )

    def _give_up_without_leader(self) -> None:
        """Fail the waiting reads and proposals if there has been no leader for too long."""
        try:
            self._check_leader()
        except NoLeader as error:
            self._reads.fail(error)
            self._proposals.give_up(error)

    def _take_soon(self) -> None:
        if not self._is_take_scheduled:
            self._is_take_scheduled = True
            self._loop.call_soon(self._take)

    def _take(self) -> None:
        """Pass the new proposals and reads to the core. Without a leader they stay queued until there is one."""
        self._is_take_scheduled = False
        fresh = self._proposals.fresh
        if fresh and self._node.leader and self._failure is None and not self._closed:
            try:
                self._node.propose_many(fresh)
                self._proposals.taken(self._loop.time(), self.applied_index)
                if self._proposals.fresh:
                    self._take_soon()
            except ProposalDropped:
                pass  # a transfer is going on, or too much is uncommitted: the next tick tries again
        self._ask_reads()
        self._pump()
        self._arm_for_proposals()
        self._schedule_tick()

    def _ask_reads(self) -> None:
        if self._reads.has_any and self._node.leader and self._failure is None and not self._closed:
            self._reads.ask(self._loop.time(), limits.READ_RETRY_MS / 1_000)

    # ------------------------------------------------------------ the loop

    def _tick(self) -> None:
        """Advance the core's clock, and retry proposals and reads.

        A node that is alone needs ticks only for proposals that the core has not taken.
        """
        self._next_tick = None
        if self._closed or self._failure is not None:
            return
        self._look_at_guard()
        if self._follows_quietly():
            self._count_ticks()
        elif not self.is_alone:
            self._ticked_at = self._loop.time()
            self._node.tick()
        if not self.is_alone:
            self._ask_reads()
            self._pump()
        if self._proposals.has_any or self._reads.has_any:
            self._give_up_without_leader()
        self._proposals.repeat(self._loop.time() - limits.PROPOSAL_RETRY_MS / 1_000)
        if self._proposals.fresh:
            self._take_soon()
        self._schedule_tick()

    def _follows_quietly(self) -> bool:
        """Return whether this node follows a leader and no election is due.

        Such a node does not wake up for every tick. It catches up with `_count_ticks` when the count matters.
        """
        return self._node.leader not in (0, self.node_id) and self._node.election_ticks_left > 1

    def _count_ticks(self) -> None:
        """Give the core the ticks since the leader spoke, except the one that would start an election.

        A node that was paused may still find a message of the leader in its unread input.
        """
        now = self._loop.time()
        ticks_passed = int((now - self._ticked_at) / self._tick_s)
        for _ in range(min(ticks_passed, self._node.election_ticks_left - 1)):
            self._node.tick()
        self._ticked_at += ticks_passed * self._tick_s

    def _schedule_tick(self) -> None:
        """Schedule the next tick, if one is needed. A quiet follower sleeps until just before its election timeout."""
        if self._next_tick is None and (self._proposals.fresh or not self.is_alone):
            is_quiet = self._follows_quietly() and not self._proposals.has_any
            ticks = self._node.election_ticks_left - 1 if is_quiet else 1
            self._next_tick = self._loop.call_later(ticks * self._tick_s, self._tick)

    def _arm_for_proposals(self) -> None:
        """Cancel a timer that is more than one tick away, because pending proposals need attention at every tick."""
        if self._next_tick is not None and self._next_tick.when() > self._loop.time() + self._tick_s:
            self._next_tick.cancel()
            self._next_tick = None

    def _receive(self, message: Message) -> None:
        """Pass a message of another node through the recovery guard to the core."""
        if self._closed or self._failure is not None:
            return
        if (guarded := self._guarded(message)) is None:
            return
        message = guarded
        if message.kind == MessageKind.PROPOSE and not self._node.is_leader:
            return  # Its proposer repeats it. Passed on from here, a first attempt could be applied after that.
        if message.kind in (MessageKind.VOTE, MessageKind.PRE_VOTE) and self._follows_quietly():
            self._count_ticks()  # whether it may vote depends on them
        try:
            self._node.step(message)
        except MessageRefused, ProposalDropped:
            return  # The sender is no longer a member, or its proposal is dropped, and it will repeat that.
        except InvariantBroken as error:
            self.fail(error)
            return
        if message.source == self._node.leader:
            self._ticked_at = self._loop.time()
            self.leaders.hear(self._ticked_at)
            if self.guard.asks_leader(self._ticked_at):
                self._node.read_index(READ_CONTEXT)
        self._pump()

    def _unreachable(self, node_id: int) -> None:
        if node_id in self._node.membership.members():
            self._loop.call_soon(self._report_unreachable, node_id)

    def _report_unreachable(self, node_id: int) -> None:
        if not self._closed and self._failure is None:
            self._node.report_unreachable(node_id)
            self._node.report_snapshot(node_id, False)
            self._pump()

    def _pump(self) -> None:
        """Dispatch the core's output: send its messages, queue its storage orders, and start the writer if needed."""
        if self._failure is not None:
            return
        node = self._node
        while node.has_ready():
            ready = node.ready()
            has_storage_order = any(message.target == APPEND_THREAD for message in ready.messages)
            # Vote requests are held back until the state that came with them is durable.
            votes = (
                [message for message in ready.messages if message.kind == MessageKind.VOTE] if has_storage_order else []
            )
            for message in ready.messages:
                if message.target == APPEND_THREAD:
                    self._orders.append(replace(message, responses=(*message.responses, *votes)) if votes else message)
                elif message.target == APPLY_THREAD:
                    self._orders.apply(message)
                elif message.kind == MessageKind.SNAPSHOT:
                    self._state_sender.send(message)
                elif message not in votes:
                    self._send(message)
            for read in ready.read_states:
                self._reads.answered(read.context, read.index)
                self._take_soon()  # Reads that have arrived since that question need a new one.
            if ready.soft_state is not None:
                self.on_leader()
                if self.leaders.see(node.leader, self._loop.time()):
                    if self.leaders.changes:  # The leader that took the pending proposals may be gone.
                        self._proposals.repeat(self._loop.time())
                    self._take_soon()
        if self._orders.has_any and self._writer is None and not self._closed:
            self._writer = self._loop.create_task(self._write_rounds(), name="cluster state")

    async def _write_rounds(self) -> None:
        """Write rounds until no orders are left."""
        try:
            while self._orders.has_any and self._failure is None:
                # Let everything that is ready in this turn of the loop join the round.
                await asyncio.sleep(0)
                await self._write_round()
        finally:
            self._writer = None

    async def _write_round(self) -> None:
        """Write the queued entries and applied changes in one transaction, then publish them and send the responses."""
        appends = self._orders.take_appends()
        if appends and appends[0].snapshot is not None:
            await self._install(appends[0])
            return
        applies = self._orders.take_applies()
        # A snapshot may have brought the state beyond entries that were handed out before it.
        due = [entry for order in applies for entry in order.entries if entry.index > self.applied_index]
        entries, hard_state = stored_by(appends)
        first_index, last_index = self._log.first_index(), self._log.last_index()
        work = Round(entries=entries, last_index=last_index, hard_state=hard_state, first_index=first_index)
        if entries or hard_state is not None:
            work.promise_count = self.promise_count + 1
        due += self._agreed_alone(work.entries, due[-1].index if due else self.applied_index)
        try:
            applied = await self._apply(due) if due else None
            self._add_applied(work, applied)
            self.rounds_begun += 1
            await self._loop.run_in_executor(self._executor, self._store.write, work)
            self.rounds_written += 1
        except Exception as error:
            self.fail(error)
            return
        if work.promise_count:
            self.promise_count = work.promise_count
            self.on_promise()
        self._log.append(work.entries)
        if work.before is not None:
            self._log.compact(work.before)
        if applied is not None:
            if applied.membership is not None:
                self._log.hold(None)  # A new member would refuse an older snapshot that does not list it.
            self._publish(applied)
        self._deliver([response for order in (*appends, *applies) for response in order.responses])
        if applied is not None and applied.membership is not None and self.is_alone and not self._node.is_leader:
            self._node.campaign()  # its leader has left, and a node that is alone counts no ticks
            self._pump()

    async def _apply(self, entries: list[Entry]) -> Applied:
        """Apply entries to the state machine; large commands are applied in the store's thread.

        Only a round changes the tables, so they stay as they are meanwhile.
        """
        is_long = sum(len(entry.data) for entry in entries) > limits.STATE_LOOP_SIZE_BYTES_MAX
        # A membership change must run on the loop, because it changes the core.
        if is_long and all(entry.kind == EntryKind.NORMAL for entry in entries):
            return await self._loop.run_in_executor(self._executor, self._state_machine.apply, entries)
        return self._state_machine.apply(entries)

    def _agreed_alone(self, entries: Sequence[Entry], applied_index: int) -> list[Entry]:
        """Return those of the entries about to be stored that are committed by being stored, since this node is alone.

        They are applied with the same sync. The core hands them out again when it learns that they are stored, and they
        are skipped then.
        """
        if not entries or not self.is_alone or not self._node.is_leader:
            return []
        committed: list[Entry] = []
        for entry in entries:
            if entry.index != applied_index + 1 + len(committed) or entry.kind != EntryKind.NORMAL:
                break
            committed.append(entry)
        return committed

    def _add_applied(self, work: Round, applied: Applied | None) -> None:
        """Add the outcome of applied entries to a round, and a compaction of the log if one is due."""
        if applied is not None:
            work.applied, work.applied_term = applied.index, applied.term
            work.changes, work.membership = applied.changes, applied.membership
            work.before = self._log.due_compaction(applied.index, self._state_sender.lowest_index)

    def _deliver(self, responses: list[Message]) -> None:
        """Deliver the responses that waited for a write to become durable, to this node's core or to other nodes."""
        for response in responses:
            if response.target == self.node_id:
                try:
                    if self.guard.lets_in(response):  # a sole voter would elect itself
                        self._node.step(response)
                except MessageRefused:
                    continue
            else:
                self._send(response)
        self._pump()

    def _change_membership(self, change: MembershipChange, index: int) -> Membership:
        membership = self._node.apply_change(change, index)
        self._schedule_tick()  # a node that is not alone any more needs ticks
        return membership

    def _publish(self, applied: Applied) -> None:
        """Make a durable round visible: update the tables, and give the proposers their results."""
        self._state_machine.publish(applied)
        self._set_applied_index(applied.index)
        self._proposals.settle(applied.results)
        if applied.noted:
            self.on_publish(applied.noted)

    def _set_applied_index(self, index: int) -> None:
        """Set the applied index, and wake those who wait for it."""
        self.applied_index = index
        still_waiting: list[tuple[int, asyncio.Future[None]]] = []
        for awaited_index, future in self._index_waiters:
            if future.done():
                continue
            if awaited_index <= index:
                future.set_result(None)
            else:
                still_waiting.append((awaited_index, future))
        self._index_waiters = still_waiting

    # ------------------------------------------------------------ files that may be an old copy

    @property
    def position(self) -> tuple[int, int, int]:
        """The term of this node, and term and index of its last entry."""
        index, term = self._node.last_entry
        return self._node.term, term, index

    def _guarded(self, message: Message) -> Message | None:
        """Pass a message through the recovery guard. Return what the core may receive, or None to drop it."""
        guard, node = self.guard, self._node
        if message.kind in (MessageKind.HEARTBEAT, MessageKind.APPEND) and node.is_leader and self.is_alone:
            # What this node has committed alone is not in the log of the cluster that has grown out of it.
            self.outgrown_at = self._loop.time()
            return None
        if message.kind == MessageKind.APPEND and message.term >= node.term and self._contradicts_applied(message):
            self.is_forked = True
            return None  # The core would acknowledge it, since it assumes that committed entries agree.
        if message.kind == MessageKind.HEARTBEAT and message.term >= node.term:
            message, has_lost = guard.check_heartbeat(message, self.applied_index, self._loop.time())
            if has_lost:
                self._report_lost_entries(message)
        if message.kind == MessageKind.READ_INDEX_RESPONSE and READ_CONTEXT in (
            entry.data for entry in message.entries
        ):
            guard.confirmed(message.term, message.index)  # the core refuses it while it knows no members
        is_let_in = guard.lets_in(message)
        self._look_at_guard()
        return message if is_let_in else None

    def _contradicts_applied(self, append: Message) -> bool:
        """Return whether the leader was elected by a node that had forgotten entries which are applied here."""
        overlap = append.entries[: max(0, self.applied_index - append.index)]
        index, term = (overlap[-1].index, overlap[-1].term) if overlap else (append.index, append.log_term)
        return index <= self.applied_index and self._log.term(index) not in (None, term)

    def begin_guard_for_old_files(self) -> None:
        """Keep this node from voting until it has caught up, because its files have turned out to be old."""
        if self.guard.active_cause is not Cause.OLD_FILES:
            self.guard.begin_for_old_files()
            self.on_guard_change()

    def _report_lost_entries(self, heartbeat: Message) -> None:
        """Start the recovery guard and force a new term, because the leader counts on entries that this node has lost.

        Only a new term makes the leader ask again what this node has.
        """
        self.begin_guard_for_old_files()
        if not self.guard.is_silent:
            self.transport.send(
                Message(MessageKind.APPEND_RESPONSE, heartbeat.source, self.node_id, heartbeat.term + 1)
            )

    def _look_at_guard(self) -> None:
        """End the recovery guard if it is due, and skip the terms in which this node may have voted already."""
        guard, node = self.guard, self._node
        if not guard.is_active:
            return
        has_ended = guard.advance(self.node_id, node.membership.all_voters())
        if guard.floor is not None:
            # As a candidate of an earlier term it would vote for itself where it may have voted for another.
            self._skip_to_term(guard.floor.term)
        is_unconfirmed = guard.floor is None or bool(guard.awaited_ids)  # No other voter has confirmed it.
        if has_ended and is_unconfirmed and not node.leader:
            self._skip_to_term(node.term + UNCONFIRMED_TERMS)
        if has_ended:
            self.on_guard_change()

    def _skip_to_term(self, term: int) -> None:
        """Raise the core's term, by passing it a message of that term that has no other effect."""
        if self._node.term < term and self.node_id in self._node.membership.members():
            self._node.step(Message(MessageKind.HEARTBEAT_RESPONSE, self.node_id, self.node_id, term))
            self._pump()

    def resume_voting(self) -> bool:
        """End the recovery guard, whatever this node may have forgotten. Return whether the guard was active."""
        if not self.guard.is_active:
            return False
        is_unconfirmed = self.guard.is_silent or bool(self.guard.awaited_ids)
        self.guard.end()
        if is_unconfirmed and not self._node.leader:
            self._skip_to_term(self._node.term + UNCONFIRMED_TERMS)
        self.on_guard_change()
        return True

    def _send(self, message: Message) -> None:
        if self.guard.lets_out(message):
            self.transport.send(message)

    # ------------------------------------------------------------ snapshots

    def _want_snapshot(self) -> None:
        if not self._snapshot_wanted and not self._closed:
            self._snapshot_wanted = True
            self._tasks.start("snapshot of the cluster's state", self._make_snapshot())

    async def _make_snapshot(self) -> None:
        """Give the core a snapshot that has only a position. `StateSender` reads the actual state when it is sent."""
        try:
            index, term, membership = await self._loop.run_in_executor(self._executor, self._store.position)
            self._log.hold(RaftSnapshot(index, term, membership))
        finally:
            self._snapshot_wanted = False

    def _state_sent(self, node_id: int, is_there: bool) -> None:
        if not self._closed and self._failure is None:
            self._node.report_snapshot(node_id, is_there)
            self._pump()

    def accept_state(self, hello: dict[str, Any]) -> Channel:
        """Return the channel on which another node sends its whole state. Raises: Forbidden, Unavailable."""
        self._check_open()
        self.transport.check(hello)
        return self._state_receiver.accept(str(hello.get("node")))

    def _receive_state(self, message: Message) -> bool:
        """Pass the core the message of a fully received snapshot, and return whether the core wants it installed."""
        self._receive(message)
        return self._orders.has_snapshot

    async def _install(self, order: Message) -> None:
        """Replace this node's state with the snapshot that the leader has sent."""
        snapshot = order.snapshot
        assert snapshot is not None
        _, hard_state = stored_by([order])
        try:
            await self._loop.run_in_executor(
                self._executor, self._store.switch, snapshot.index, snapshot.term, snapshot.membership, hard_state
            )
            tables = tuple(self._state_machine.tables)
            loaded = await self._loop.run_in_executor(self._executor, self._store.load, tables)
        except Exception as error:
            self.fail(error)
            return
        changed = self._state_machine.replace(loaded)
        self._log.restart(replace(snapshot, data=b""))
        self._state_receiver.installed()
        self.is_forked = False
        if order.entries:
            self._orders.append_next(replace(order, snapshot=None))
        self._set_applied_index(snapshot.index)
        self.on_publish(changed)
        if not order.entries:
            self._deliver(list(order.responses))

    # ------------------------------------------------------------ the end

    def fail(self, error: Exception) -> None:
        """Stop taking part in Raft and fail all proposals, because the state cannot be stored."""
        self._failure = error
        log.error("cluster", f"writing the cluster's state failed: {error}", error=error)
        reason = from_engine(error) if isinstance(error, EngineError) else StorageFailed(str(error))
        if self.is_alone:
            self._proposals.fail(reason)
        else:
            self._proposals.give_up(reason)  # The other nodes may commit what the core has taken.

    async def wait_for_index(self, index: int, timeout_s: float) -> None:
        """Return when the command with this index is applied here. Raises: TimeoutError."""
        if index <= self.applied_index:
            return
        future: asyncio.Future[None] = self._loop.create_future()
        self._index_waiters.append((index, future))
        async with asyncio.timeout(timeout_s):
            await future

    def give_up(self) -> None:
        """Fail the pending proposals because this node is stopping. A node that is alone can still finish them."""
        if not self.is_alone:
            self._proposals.give_up(Unavailable("the server is stopping"))

    async def leave(self) -> None:
        """Stop taking part in Raft, but leave the store open for another driver."""
        if self._closed:
            return
        self._closed = True
        if self._next_tick is not None:
            self._next_tick.cancel()
        while self._writer is not None:
            await asyncio.wait([self._writer])
        await self._state_sender.close()
        await self._state_receiver.close()
        await self.transport.close()
        await self._tasks.cancel()
        # The executor's thread may still be writing a part of a snapshot. An empty call waits for that.
        await self._loop.run_in_executor(self._executor, lambda: None)
        self._executor.shutdown(wait=False)

    async def close(self) -> None:
        """Finish the running write, and all proposals if this node is alone. Then stop, and close the store."""
        if self.is_alone and self._failure is None:
            while self._proposals.has_any or self._writer is not None:
                if self._writer is not None:
                    await asyncio.wait([self._writer])
                else:
                    await asyncio.sleep(0.001)
                if self._failure is not None:
                    break
        await self.leave()
        await self._loop.run_in_executor(None, self._store.close)
