"""The clients of a strong database, for drills and for the simulation: transfers, queries, claims and unique values.

All of them are transactions on lists (`append_history`). An account lists the transfers that have changed it. A claim
of a job, or a registration of an address, finds its list empty and appends to it. Sums and counts show no lists. The
balances must add up to zero, and `count_history` checks the counts of documents that are inserted in pairs.

An *act* is a generator that yields requests and is sent their responses, so its caller chooses the nodes and the I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from http import HTTPStatus
from itertools import count
from random import Random
from typing import Any, NamedTuple

import msgspec

from pynori.documents.catalog import change_adding
from pynori.documents.unique_rules import UniqueRule
from pynori.drill.append_history import Numbers, Outcome, Transaction, anomalies
from pynori.drill.count_history import Count, wrong_counts

UNIQUE_RULE = UniqueRule("Users", (("Address",),))
DECLARATION = msgspec.to_builtins(change_adding(UNIQUE_RULE))  # the body of `POST /admin/catalog`
_ACCOUNT_COUNT = 4
_NUMBERS_PER_BANK = 300  # after which clients go on to new accounts, so that lists stay short
_NUMBERS_PER_PRIZE = 25  # for which they compete for one job and one address
_LOAD_IDS_MAX = 100
_REFUSALS = (HTTPStatus.GONE, HTTPStatus.SERVICE_UNAVAILABLE)  # Clients repeat these, so nothing may be written.
_TRANSFER_SCRIPTS = (
    "this.Balance += args.amount; this.Log.push(args.number);",
    "this.Balance += args.amount; this.Log = this.Log.map(number => number).concat([args.number]);",  # not native
)
_CREATE_SCRIPT = "this.Balance = args.amount; this.Log = [args.number]; this['@metadata'] = args.metadata;"
_CLAIM_SCRIPT = "if (this.Log.length == 0) this.Log.push(args.number);"

_QUERIES = ("from {} where startsWith(id(), $prefix)", "")  # The empty one stands for a load by prefix.
_SUMS = ("from {} select sum(Balance) as Total",)
_INDEXED_QUERY = "from {} where startsWith(id(), $prefix) and exists(Balance) order by Balance as long"
_INDEXED_SUM = "from {} group by Bank select sum(Balance) as Total"
# Each has the number of documents in `Total`, or else in `TotalResults`. The empty one stands for the statistics.
_COUNTS = ("from {} limit 0", "from {} select count() as Total", "from {} select sum(Weight) as Total", "")
_INDEXED_COUNTS = ("from {} where Weight > 0 limit 0", "from {} group by Side select count() as Total")

Document = dict[str, Any]


class Request(NamedTuple):
    method: str
    path: str  # below that of the database
    body: Any = None


class Response(NamedTuple):
    status: int  # 0: there was none
    body: Any = None


Act = Generator[Request, Response]


class StrongClients:
    """One history, whose ids all contain `name`. Several threads may run its acts.

    A sum covers all accounts whose ids begin with `account_prefix`, also those of other histories.
    """

    def __init__(
        self, name: str, now: Callable[[], float], uses_indexes: bool = True, account_prefix: str = "accounts"
    ) -> None:
        self.history: list[Transaction] = []
        self.acts: dict[str, Callable[[Random], Act]] = {
            "audit": self._audit,
            "query": self._query,
            "sum": self._sum,
            "pair": self._pair,
            "count": self._count,
            "put transfer": self._put_transfer,
            "patch transfer": self._patch_transfer,
            "cluster transfer": self._cluster_transfer,
            "claim": self._claim,
            "register": self._register,
        }
        self._account_prefix = account_prefix
        queries = (*_QUERIES, _INDEXED_QUERY) if uses_indexes else _QUERIES
        self._queries = [text.format(_collection_of(account_prefix)) for text in queries]
        sums = (*_SUMS, _INDEXED_SUM) if uses_indexes else _SUMS
        self.sums = [text.format(_collection_of(account_prefix)) for text in sums]
        self.pair_collection = _collection_of(f"pairs{name}")
        self._count_queries = (*_COUNTS, *_INDEXED_COUNTS) if uses_indexes else _COUNTS
        self._counts: list[Count] = []
        self._balance_sums: list[tuple[str, float, int]] = []  # the request, its end and its result
        self._name = name
        self._now = now
        self._numbers = count(1)
        self._versions: dict[tuple[str, str], Numbers] = {}  # by id and change vector
        self._problems: list[str] = []

    def problems(self) -> list[str]:
        """Describe what one server would not have done."""
        return self.order_problems() + self.total_problems()

    def order_problems(self) -> list[str]:
        return anomalies(self.history) + self._problems

    def total_problems(self) -> list[str]:
        """Describe the wrong sums and counts."""
        problems = [
            f"half a batch: '{way}' adds up to {total} at {end:.3f}" for way, end, total in self._balance_sums if total
        ]
        pairs = [transaction for transaction in self.history if transaction.kind == "pair"]
        return [*problems, *wrong_counts(pairs, self._counts)]

    @property
    def total_count(self) -> int:
        """The number of sums and counts that have had a result."""
        return len(self._balance_sums) + len(self._counts)

    def count_totals_after(self, start: float) -> int:
        """Return how many of those have had it after a time."""
        return sum(end > start for _, end, _ in self._balance_sums) + sum(done.end > start for done in self._counts)

    def note_sum(self, way: str, groups: Iterable[Document]) -> None:
        """Note the result of one of the queries in `sums`."""
        self._balance_sums.append((way, self._now(), _total(groups)))

    def note_count(self, way: str, begin: float, value: int) -> None:
        """Note how many documents a request has found in `pair_collection`."""
        self._counts.append(Count(way, begin, self._now(), value))

    def begin(self, kind: str) -> Transaction:
        transaction = Transaction(next(self._numbers), self._now(), kind=kind)
        self.history.append(transaction)
        return transaction

    def end(self, transaction: Transaction, outcome: Outcome) -> None:
        transaction.end = self._now()
        transaction.outcome = outcome

    def accounts(self) -> list[str]:
        """Return the ids of the accounts that are in use now. Their balances add up to zero."""
        bank = len(self.history) // _NUMBERS_PER_BANK
        return [f"{self._account_prefix}/{self._name}-{bank}-{number}" for number in range(_ACCOUNT_COUNT)]

    # ---- steps

    def _load(self, ids: Sequence[str]) -> Generator[Request, Response, dict[str, Document] | None]:
        """Read documents in one transaction. A missing one is like a new account."""
        read = self.begin("load")
        response = yield Request("GET", "/docs?" + "&".join(f"id={id}" for id in ids))
        if (documents := _documents(ids, response)) is None:
            return None
        for id, document in documents.items():
            numbers = read.reads[id] = tuple(document["Log"])
            if self._versions.setdefault((id, _vector(document)), numbers) != numbers:
                self._problems.append(f"two versions of {id} have the change vector {_vector(document)}")
        self.end(read, Outcome.COMMITTED)
        return documents

    def _read_value(self, key: str) -> Generator[Request, Response, tuple[Numbers, int] | None]:
        """Read the list in a compare-exchange value, and its index."""
        read = self.begin("read of a value")
        response = yield Request("GET", f"/cmpxchg?key={key}")
        if response.status not in (HTTPStatus.OK, HTTPStatus.NOT_FOUND):
            return None
        value = next(iter(response.body["Results"]), None) if response.status == HTTPStatus.OK else None
        read.reads[key] = tuple(value["Value"]["Object"]) if value else ()
        self.end(read, Outcome.COMMITTED)
        return read.reads[key], value["Index"] if value else 0

    def _commit(self, transaction: Transaction, commands: list[Document], mode: str = "SingleNode") -> Act:
        response = yield Request("POST", "/bulk_docs", {"Commands": commands, "TransactionMode": mode})
        if response.status in (HTTPStatus.OK, HTTPStatus.CREATED):
            has_no_effect = response.body["Results"][0].get("PatchStatus") == "NotModified"
            self.end(transaction, Outcome.OUTDATED if has_no_effect else Outcome.COMMITTED)
        elif response.status == HTTPStatus.CONFLICT:
            self.end(transaction, Outcome.OUTDATED)
        else:
            self.end(transaction, Outcome.FAILED if response.status in _REFUSALS else Outcome.UNKNOWN)

    # ---- transfers

    def _audit(self, random: Random) -> Act:
        accounts = yield from self._load(self.accounts())
        if accounts and (total := sum(account["Balance"] for account in accounts.values())):
            self._problems.append(f"the balances of {', '.join(accounts)} add up to {total} at {self._now():.3f}")

    def _query(self, random: Random) -> Act:
        """Read the accounts without naming them to the shards. Those that are not found are like new ones."""
        ids = self.accounts()
        prefix = ids[0].removesuffix("0")
        read = self.begin("query")
        text = random.choice(self._queries)
        response = yield _query_request(text, prefix) if text else Request("GET", f"/docs?startsWith={prefix}")
        if response.status != HTTPStatus.OK or response.body.get("IsStale"):
            return
        found = {account["@metadata"]["@id"]: tuple(account["Log"]) for account in response.body["Results"]}
        read.reads = {id: found.get(id, ()) for id in ids}
        self.end(read, Outcome.COMMITTED)

    def _sum(self, random: Random) -> Act:
        text = random.choice(self.sums)
        response = yield _query_request(text, "")
        if response.status == HTTPStatus.OK and not response.body["IsStale"]:
            self.note_sum(text, response.body["Results"])

    def _put_transfer(self, random: Random) -> Act:
        accounts = yield from self._load(random.sample(self.accounts(), 2))
        if accounts is None:
            return
        transfer = self.begin("put transfer")
        puts = _transfer_puts(transfer, accounts, "ChangeVector")
        # A repeated put makes a commit that has fewer rows than it has taken etags.
        repetitions = [puts[0] | {"ChangeVector": None}] * random.choice((0, 1, 8))
        yield from self._commit(transfer, puts + repetitions)

    def _patch_transfer(self, random: Random) -> Act:
        transfer = self.begin("patch transfer")
        payer, payee = transfer.appends = tuple(random.sample(self.accounts(), 2))
        script = random.choice(_TRANSFER_SCRIPTS)
        number = transfer.number
        yield from self._commit(
            transfer, [_patch(payer, script, number, -number), _patch(payee, script, number, number)]
        )

    def _cluster_transfer(self, random: Random) -> Act:
        """Make a transfer that is also appended to a compare-exchange value."""
        key = f"values/{self._name}-{len(self.history) // _NUMBERS_PER_BANK}"
        value = yield from self._read_value(key)
        accounts = yield from self._load(random.sample(self.accounts(), 2))
        if value is None or accounts is None:
            return
        numbers, index = value
        transfer = self.begin("cluster transfer")
        puts = _transfer_puts(transfer, accounts, "OriginalChangeVector")
        transfer.reads[key] = numbers
        transfer.appends += (key,)
        changed = {"Object": [*numbers, transfer.number]}
        exchange = {"Type": "CompareExchangePUT", "Id": key, "Index": index, "Document": changed}
        yield from self._commit(transfer, [*puts, exchange], "ClusterWide")

    # ---- pairs

    def _pair(self, random: Random) -> Act:
        pair = self.begin("pair")
        ids = {side: f"pairs{self._name}/{pair.number}-{side}" for side in ("left", "right")}
        yield from self._commit(pair, [put_command(id, {"Side": side, "Weight": 1}) for side, id in ids.items()])

    def _count(self, random: Random) -> Act:
        text = random.choice(self._count_queries).format(self.pair_collection)
        begin = self._now()
        response = yield _query_request(text, "") if text else Request("GET", "/collections/stats")
        if response.status != HTTPStatus.OK or response.body.get("IsStale"):
            return
        if not text:
            self.note_count("statistics", begin, response.body["Collections"].get(self.pair_collection, 0))
        elif "as Total" in text:
            self.note_count(text, begin, _total(response.body["Results"]))
        else:
            self.note_count(text, begin, response.body["TotalResults"])

    # ---- what only one client may get

    def _compete(self, kind: str, collection: str) -> tuple[Transaction, str]:
        attempt = self.begin(kind)
        key = f"{collection}/{self._name}-{attempt.number // _NUMBERS_PER_PRIZE}"
        attempt.reads[key] = ()
        attempt.appends = (key,)
        return attempt, key

    def _claim(self, random: Random) -> Act:
        claim, id = self._compete("claim", "jobs")
        creation = put_command(id, {"Log": [claim.number]}) | {"ChangeVector": ""}
        yield from self._commit(claim, [random.choice((creation, _patch(id, _CLAIM_SCRIPT, claim.number, 0)))])

    def _register(self, random: Random) -> Act:
        registration, address = self._compete("registration", "addresses")
        user = {"Address": address, "Log": [registration.number]}
        yield from self._commit(registration, [put_command(self._user_id(registration), user)])

    def _user_id(self, registration: Transaction) -> str:
        return f"users/{self._name}-{registration.number}"

    # ---- the end

    def read_everything(self) -> Act:
        """Read all lists. The caller sees to it that each request succeeds."""
        writers: dict[str, list[Transaction]] = {}
        for transaction in self.history:
            for key in transaction.appends:
                writers.setdefault(key, []).append(transaction)
        ids = [key for key in writers if key.startswith((f"{self._account_prefix}/", "jobs/"))]
        for start in range(0, len(ids), _LOAD_IDS_MAX):
            yield from self._load(ids[start : start + _LOAD_IDS_MAX])
        for key, transactions in writers.items():
            if key.startswith("values/"):
                yield from self._read_value(key)
            elif key.startswith("addresses/"):
                yield from self._read_owners(key, transactions)

    def _read_owners(self, address: str, registrations: Iterable[Transaction]) -> Act:
        read = self.begin("read of owners")
        ids = [self._user_id(registration) for registration in registrations]
        users = _documents(ids, (yield Request("POST", "/docs", {"Ids": ids})))
        if users is not None:
            read.reads[address] = tuple(number for user in users.values() for number in user["Log"])
            self.end(read, Outcome.COMMITTED)


def put_command(id: str, document: Document) -> Document:
    return {"Type": "PUT", "Id": id, "Document": document | {"@metadata": {"@collection": _collection_of(id)}}}


def _query_request(text: str, prefix: str) -> Request:
    return Request(
        "POST", "/queries", {"Query": text, "QueryParameters": {"prefix": prefix}, "WaitForNonStaleResults": True}
    )


def _total(groups: Iterable[Document]) -> int:
    return sum(group["Total"] or 0 for group in groups)


def _collection_of(id: str) -> str:
    return id.partition("/")[0].title()


def _patch(id: str, script: str, number: int, amount: int) -> Document:
    values = {"number": number, "amount": amount}
    creation = {"Script": _CREATE_SCRIPT, "Values": values | {"metadata": {"@collection": _collection_of(id)}}}
    return {"Type": "PATCH", "Id": id, "Patch": {"Script": script, "Values": values}, "PatchIfMissing": creation}


def _vector(document: Document) -> str:
    return str(document["@metadata"]["@change-vector"])


def _documents(ids: Sequence[str], response: Response) -> dict[str, Document] | None:
    if response.status not in (HTTPStatus.OK, HTTPStatus.NOT_FOUND):
        return None
    results = response.body["Results"] if response.status == HTTPStatus.OK else [None]
    missing = {"Balance": 0, "Log": [], "@metadata": {"@change-vector": ""}}
    return {id: document or missing for id, document in zip(ids, results, strict=True)}


def apply_transfer(transfer: Transaction, accounts: dict[str, Document]) -> dict[str, Document]:
    """Note that a transfer has read two accounts and appends to them, and return their new contents."""
    transfer.reads = {id: tuple(account["Log"]) for id, account in accounts.items()}
    transfer.appends = tuple(accounts)
    return {
        id: {"Balance": account["Balance"] + sign * transfer.number, "Log": [*account["Log"], transfer.number]}
        for sign, (id, account) in zip((-1, 1), accounts.items(), strict=True)
    }


def _transfer_puts(transfer: Transaction, accounts: dict[str, Document], condition: str) -> list[Document]:
    changed = apply_transfer(transfer, accounts)
    return [put_command(id, changed[id]) | {condition: _vector(account)} for id, account in accounts.items()]
