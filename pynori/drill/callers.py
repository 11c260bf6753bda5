"""The threads of a drill that work on one history of `strong_clients.py`, in a sharded or an unsharded database.

Some send each request over plain HTTP to a random node. The others go through a client *library*, with its failover
and its cache. The drill brings `pynori.open`, and whoever runs it may add others.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any, Protocol

import pynori
from pynori.client.http import RequestFailed, ServerNotReachable
from pynori.drill.append_history import Outcome, Transaction
from pynori.drill.nodes import Nodes
from pynori.drill.strong_clients import Act, Document, Request, Response, StrongClients, apply_transfer
from pynori.drill.workload import Check, Round
from pynori.errors import OperationFailed, PynoriError

HTTP = "HTTP"
HTTP_CLIENTS = 3
LIBRARY_CLIENTS = 1  # of each library
PAUSE_S_MAX = 0.08  # between two acts of a client
_FAILURE_SHOWN_MAX = 200  # characters
TOTALS_MIN = 10  # sums and counts, before and after the faults of a round

Accounts = dict[str, Any]  # by id; a missing one is None


class Library(Protocol):
    """A client of one database, for one thread. Its calls raise one of its `failures` if they have no result."""

    failures: tuple[type[Exception], ...]
    guards_reads: bool  # whether `update` also fails if a document has changed that it has only read

    def load(self, ids: Sequence[str]) -> Accounts: ...

    def query(self, text: str) -> list[Document]:
        """Return the results of a query that waits for its index."""

    def count(self, collection: str) -> int: ...

    def update(self, ids: Sequence[str], change: Callable[[Accounts], None]) -> None:
        """Load accounts, have them changed in place, and save them. A repetition means that nothing was saved."""

    def close(self) -> None: ...


Libraries = Mapping[str, Callable[[list[str], str], Library]]  # by name; each gets the nodes' URLs and a database


class PynoriLibrary:
    failures: tuple[type[Exception], ...] = (PynoriError,)
    guards_reads = True

    def __init__(self, urls: list[str], database: str) -> None:
        self._database = pynori.open([f"{url}/{database}" for url in urls])

    def load(self, ids: Sequence[str]) -> Accounts:
        return dict(zip(ids, self._database.collection("Accounts").get_many(ids), strict=True))

    def query(self, text: str) -> list[Document]:
        return list(self._database.query(text))

    def count(self, collection: str) -> int:
        return len(self._database.collection(collection))

    def update(self, ids: Sequence[str], change: Callable[[Accounts], None]) -> None:
        self._database.transaction(lambda session: change({id: session.get("Accounts", id) for id in ids}))

    def close(self) -> None:
        self._database.close()


OWN_LIBRARIES: Libraries = {"pynori.open": PynoriLibrary}


class Callers:
    """The clients of one round. They ask only the `members`."""

    def __init__(self, nodes: Nodes, members: Sequence[int], database: str, round: Round) -> None:
        self._nodes = nodes
        self._members = members
        self._database = database
        self._round = round
        self._kinds: dict[str, list[_LibraryClient]] = {HTTP: []}
        self._idle_kinds: set[str] = set()  # whose next transfer is awaited
        self._clients = StrongClients(str(round.number), time.monotonic)
        self._acts = list(self._clients.acts.values())

    def threads(self, libraries: Libraries) -> list[Callable[[], None]]:
        """Open the libraries, and return a function for each client."""
        urls = [str(self._nodes.address(node)) for node in self._members]
        threads: list[Callable[[], None]] = [partial(self._use_http, number) for number in range(HTTP_CLIENTS)]
        for name, open_library in libraries.items():
            for number in range(LIBRARY_CLIENTS):
                client = _LibraryClient(name, open_library(urls, self._database), self._clients)
                self._kinds.setdefault(name, []).append(client)
                threads.append(partial(client.run, self._round.random_for(f"{name}/{number}"), self))
        return threads

    def pause(self, name: str, random: Random) -> bool:
        """Wait before the next act of a client of some kind, and return whether the round goes on.

        It rests while the drill waits for other kinds, since a slow optimistic transfer may lose every race.
        """
        while not self._round.stop.wait(random.random() * PAUSE_S_MAX):
            if not self._round.awaits_transfers or self.is_awaited(name):
                return True
        return False

    def is_awaited(self, name: str) -> bool:
        """Return whether the drill waits for a transfer of a kind of client. Only HTTP can create the accounts."""
        idle_kinds = self._idle_kinds
        if name == HTTP and any(client.lacks_accounts for kind in idle_kinds for client in self._kinds[kind]):
            return True
        return name in idle_kinds

    def _use_http(self, number: int) -> None:
        random = self._round.random_for(f"{self._database}/http/{number}")
        while self.pause(HTTP, random):
            act = self._clients.acts["patch transfer"] if self.is_awaited(HTTP) else random.choice(self._acts)
            self._perform(act(random), partial(random.choice, self._members))

    def _perform(self, act: Act, choose_node: Callable[[], int]) -> list[str]:
        """Run an act, and describe its requests that have failed."""
        failures = []
        with contextlib.suppress(StopIteration):
            request = next(act)
            while True:
                response = self._send(choose_node(), request)
                if response.status not in (200, 404):
                    failures.append(f"{request.method} {request.path[:100]} gets {response}")
                request = act.send(response)
        return failures

    def _send(self, node: int, request: Request) -> Response:
        path = f"/databases/{self._database}{request.path}"
        try:
            body = self._nodes.ask(node, request.method, path, request.body, self._round.timeout_s)
        except RequestFailed as failure:
            return Response(failure.status, failure.body)
        except ServerNotReachable:
            return Response(0)
        return Response(200, body)

    def _read_everything(self, node: int) -> list[str]:
        return self._perform(self._clients.read_everything(), lambda: node)

    def wait_for_progress(self, since: float) -> None:
        """Wait until each kind of client has made a transfer after a time, and for some sums and counts."""
        clients = self._clients

        def describe_idle_kinds() -> list[str]:
            self._idle_kinds = self._kinds.keys() - {
                _client_of(done)
                for done in clients.history
                if done.begin > since and done.outcome is Outcome.COMMITTED and done.appends and "transfer" in done.kind
            }
            return [
                f"no transfer through {name} succeeds in {self._database} until {time.monotonic():.3f}"
                + "".join(f". One is at a {client.activity}; last failure: {client.last_failure}" for client in kind)
                for name, kind in self._kinds.items()
                if name in self._idle_kinds
            ]

        self._round.awaits_transfers = True
        problems = self._nodes.settle(describe_idle_kinds)
        self._round.awaits_transfers = False
        self._idle_kinds = set()
        if problems:
            raise OperationFailed(problems[0])
        self._nodes.require("sums and counts succeed", lambda: clients.count_totals_after(since) >= TOTALS_MIN)

    def checks(self) -> Iterator[Check]:
        clients = self._clients
        for node in self._members:
            yield Check("every node serves all documents", 1, self._nodes.settle(partial(self._read_everything, node)))
        claim = "transactions, loads and queries are strictly serializable"
        yield Check(claim, sum(self.commit_counts().values()), clients.order_problems())
        claim = "counts and sums see whole batches only, and all acknowledged ones"
        yield Check(claim, clients.total_count, clients.total_problems())

    def commit_counts(self) -> Counter[str]:
        """Return the number of each client's reads and writes that have succeeded."""
        committed = (done for done in self._clients.history if done.outcome is Outcome.COMMITTED)
        return Counter(_client_of(done) for done in committed if done.reads or done.appends or done.kind == "pair")


def _client_of(transaction: Transaction) -> str:
    return transaction.kind.partition(" through ")[2] or HTTP


class _LibraryClient:
    """Uses the accounts and counts the pairs, both of which the clients of HTTP create."""

    def __init__(self, name: str, library: Library, clients: StrongClients) -> None:
        self._name = name
        self._library = library
        self.activity = "nothing"
        self.last_failure = "none"
        self.lacks_accounts = False  # between a transfer that has found that, and the next act
        self._clients = clients

    def run(self, random: Random, callers: Callers) -> None:
        acts = (self._transfer, self._transfer, self._load, self._query, self._sum, self._count)
        with contextlib.closing(self._library):
            while callers.pause(self._name, random):
                act = self._transfer if callers.is_awaited(self._name) else random.choice(acts)
                self.lacks_accounts = False
                self.activity = f"{act.__name__.lstrip('_')} since {time.monotonic():.3f}"
                try:
                    act(random)
                except self._library.failures as error:
                    self.last_failure = f"{str(error)[:_FAILURE_SHOWN_MAX]} at {time.monotonic():.3f}"

    def _begin(self, kind: str) -> Transaction:
        return self._clients.begin(f"{kind} through {self._name}")

    def _transfer(self, random: Random) -> None:
        """Make a transfer. Where the library can, it also depends on a third account, which it only reads.

        A refusal leaves the outcome unknown, because RavenDB's clients send a save again if its response is lost.
        """
        ids = random.sample(self._clients.accounts(), 3 if self._library.guards_reads else 2)
        attempts: list[Transaction] = []

        def change(accounts: Accounts) -> None:
            if attempts:
                self._clients.end(attempts.pop(), Outcome.FAILED)
            self.lacks_accounts = None in accounts.values()
            if self.lacks_accounts:
                return
            transfer = self._begin("transfer")
            attempts.append(transfer)
            for id, changed in apply_transfer(transfer, {id: accounts[id] for id in ids[:2]}).items():
                accounts[id].update(changed)
            transfer.reads |= {id: tuple(accounts[id]["Log"]) for id in ids[2:]}

        self._library.update(ids, change)
        if attempts:
            self._clients.end(attempts[-1], Outcome.COMMITTED)

    def _load(self, random: Random) -> None:
        read = self._begin("load")
        accounts = self._library.load(self._clients.accounts())
        read.reads = {id: tuple(account["Log"]) if account else () for id, account in accounts.items()}
        self._clients.end(read, Outcome.COMMITTED)

    def _query(self, random: Random) -> None:
        ids = self._clients.accounts()
        read = self._begin("query")
        prefix = ids[0].removesuffix("0")
        text = f"from Accounts where startsWith(id(), '{prefix}') and exists(Balance) select id() as Account, Log"
        logs = {account["Account"]: tuple(account["Log"]) for account in self._library.query(text)}
        read.reads = {id: logs.get(id, ()) for id in ids}
        self._clients.end(read, Outcome.COMMITTED)

    def _sum(self, random: Random) -> None:
        text = random.choice(self._clients.sums)
        self._clients.note_sum(f"{text} through {self._name}", self._library.query(text))

    def _count(self, random: Random) -> None:
        begin = time.monotonic()
        value = self._library.count(self._clients.pair_collection)
        self._clients.note_count(f"a count through {self._name}", begin, value)
