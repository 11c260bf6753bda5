"""The clients of a sharded database: transfers between accounts, and an operator who reshards. All use HTTP.

Each transfer has a number. It changes two accounts, notes its number in both, and puts a *record* into the shard of
each. Nothing else writes those records, so they show whether a batch is whole even where accounts have had conflicts.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from pynori import limits
from pynori.errors import OperationFailed
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.stories import Exchange, Response

if TYPE_CHECKING:
    from tests.robustness.simulation.world import World

PAIRS = tuple((f"accounts/{number}", f"savings/{number}$accounts/{number}") for number in range(8))  # share a shard
ACCOUNTS = tuple(id for pair in PAIRS for id in pair)
PAIRED_SHARE = 0.3  # of the transfers; a node that is cut off can make these alone
VAULTS = tuple(f"vaults/{number}" for number in range(5))  # the accounts of cluster-wide transactions
BALANCE = 100
BALLAST = tuple(f"ballast/{number}" for number in range(24))  # they make a copy take time
LARGE_BALLAST_BYTES = 100_000  # so that the shards are above the smallest limit of their size
PATCH = "this.Balance += args.amount; this.Transfers.push(args.number)"
RESPONSE_S = limits.SHARD_MOVE_WAIT_MS_MAX / 1_000 + 20
SHARDS_MAX = 6
CANCELLED_SHARE = 0.3
RESHARDING_S = 0.5  # about as long as an undisturbed one takes
# After these, a batch must not be stored: clients send it again.
REFUSALS = (409, 410, 503)

Document = dict[str, Any]


@dataclass(slots=True)
class Transfer:
    number: int
    payer: str
    payee: str
    status: int = 0  # of its response; 0: there was none

    @property
    def records(self) -> list[str]:
        return [f"records/{self.number}${account}" for account in (self.payer, self.payee)]

    @property
    def amounts(self) -> dict[str, int]:
        amount = 1 + self.number % 9
        return {self.payer: -amount, self.payee: amount}


async def send(world: World, node: Node, method: str, path: str, body: Any = None) -> Response:
    """Send a request. The status is 0 if there is no response."""
    data = b"" if body is None else json.dumps(body).encode()
    head = f"{method} {path} HTTP/1.1\r\nHost: {node.name}:8080\r\nContent-Length: {len(data)}\r\n\r\n"
    transport = response = None
    try:
        async with asyncio.timeout(RESPONSE_S):
            transport, exchange = await world.stories.loop.create_connection(Exchange, node.name, 8080)
            assert isinstance(exchange, Exchange)
            transport.write(head.encode() + data)
            starts = node.starts
            while not exchange.ended.done() and node.starts == starts:  # a power cut resets no connection
                await asyncio.wait([exchange.ended], timeout=1.0)
            response = exchange.ended.result() if exchange.ended.done() else None
    except TimeoutError, ConnectionError:
        pass
    finally:
        if transport is not None:
            transport.abort()
    return response or Response(0, {}, b"")


class Transfers:
    """The acts of one run, and their checks."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self.failures: list[str] = []  # of requests for documents, apart from conditions that did not hold
        self._world = world
        self._chance = chance
        self._transfers: list[Transfer] = []
        world.clients.outside_acts |= {
            "open accounts": self.open_accounts,
            "patch transfer": self.patch_transfer,
            "put transfer": self.put_transfer,
            "cluster transfer": self.cluster_transfer,
            "reshard": self.reshard,
        }

    def _result(self, response: Response, has_conditions: bool = False) -> Any:
        """Return the JSON of a successful response. Raises OperationFailed."""
        if response.status in (200, 201):
            return json.loads(response.body)
        text = f"{response.status} {json.loads(response.body)['Message'] if response.body else ''}"
        if not (has_conditions and response.status == 409):
            self.failures.append(f"at {self._world.time.now:.3f}: {text}")
        raise OperationFailed(text)

    async def _ask(self, first: Node, method: str, path: str, body: Any = None) -> Response:
        """Send a request for the database. Like any client, go on to another node if one does not have it."""
        if not self._world.plan.armed:
            first = first
        for node in (first, *self._world.nodes, first):
            response = await send(self._world, node, method, f"/databases/{self._world.db}{path}", body)
            if response.status != HTTPStatus.GONE:
                break
        return response

    async def _save(self, node: Node, commands: list[Document], mode: str = "SingleNode") -> Response:
        return await self._ask(node, "POST", "/bulk_docs", {"Commands": commands, "TransactionMode": mode})

    # ---- transfers

    async def open_accounts(self, node: Node, db: str) -> None:
        size_bytes = LARGE_BALLAST_BYTES if self._world.plan.imbalance == "size" else 500
        account = {"Balance": BALANCE, "Transfers": []}
        ballast = [_put(id, {"Text": self._chance.randbytes(size_bytes).hex()}) for id in BALLAST]
        self._result(await self._save(node, [*ballast, *(_put(id, account) for id in ACCOUNTS)]))
        self._result(await self._save(node, [_put(id, account) for id in VAULTS], "ClusterWide"))

    def _begin(self, accounts: tuple[str, ...]) -> Transfer:
        if accounts is ACCOUNTS and self._chance.random() < PAIRED_SHARE:
            accounts = self._chance.choice(PAIRS)
        return Transfer(next(self._world.clients.work.numbers), *self._chance.sample(accounts, 2))

    async def _commit(self, node: Node, transfer: Transfer, changes: list[Document], mode: str = "SingleNode") -> None:
        self._transfers.append(transfer)
        self._world.note(node.name, f"client: sends {transfer}")
        response = await self._save(node, [*changes, *(_put(id, {}) for id in transfer.records)], mode)
        transfer.status = response.status
        self._world.note(node.name, f"client: has sent {transfer}")
        self._result(response, has_conditions=changes[0]["Type"] == "PUT")

    async def patch_transfer(self, node: Node, db: str) -> None:
        transfer = self._begin(ACCOUNTS)
        changes = [
            {"Type": "PATCH", "Id": id, "Patch": {"Script": PATCH, "Values": {"amount": by, "number": transfer.number}}}
            for id, by in transfer.amounts.items()
        ]
        await self._commit(node, transfer, changes)

    async def put_transfer(self, node: Node, db: str) -> None:
        transfer = self._begin(ACCOUNTS)
        await self._commit(node, transfer, await self._conditional_puts(node, transfer, "ChangeVector"))

    async def cluster_transfer(self, node: Node, db: str) -> None:
        """Transfer under guards, as a cluster-wide session does."""
        transfer = self._begin(VAULTS)
        puts = await self._conditional_puts(node, transfer, "OriginalChangeVector")
        await self._commit(node, transfer, puts, "ClusterWide")

    async def _conditional_puts(self, node: Node, transfer: Transfer, condition: str) -> list[Document]:
        """Load the accounts of a transfer, and return the puts that change them if nobody else has."""
        accounts = self._result(await self._ask(node, "GET", f"/docs?id={transfer.payer}&id={transfer.payee}"))[
            "Results"
        ]
        puts = []
        for (id, amount), account in zip(transfer.amounts.items(), accounts, strict=True):
            if account is None:
                self._world.watch.tell(f"{node.name} says that {id} does not exist")
                raise OperationFailed(f"{id} is missing")
            changed = {"Balance": account["Balance"] + amount, "Transfers": [*account["Transfers"], transfer.number]}
            puts.append(_put(id, changed) | {condition: account["@metadata"]["@change-vector"]})
        return puts

    # ---- the operator

    async def reshard(self, node: Node, db: str) -> None:
        """Begin a resharding that fits the map that a node knows, and sometimes cancel it. Both may be refused."""
        if node.server is None:
            raise OperationFailed("the node is down")
        chance, shard_map = self._chance, node.server.state.sharded.get(self._world.db)
        numbers = [] if shard_map is None else [shard.number for shard in shard_map.shards]
        if not numbers or chance.random() < 0.2:
            await self._command(node, "divide", f"&shards={chance.randint(2, 4)}")
        elif len(numbers) == 1 or (len(numbers) < SHARDS_MAX and chance.random() < 0.5):
            await self._command(node, "split", f"&shard={chance.choice(numbers)}")
        else:
            await self._command(node, "merge", "".join(f"&shard={number}" for number in chance.sample(numbers, 2)))
        if chance.random() < CANCELLED_SHARE:
            await asyncio.sleep(chance.random() * RESHARDING_S)
            await self._command(node, "cancel", "")

    async def _command(self, node: Node, action: str, query: str) -> None:
        response = await send(self._world, node, "POST", f"/admin/resharding/{action}?name={self._world.db}{query}")
        if not 200 <= response.status < 300:
            raise OperationFailed(f"{action}{query}: {response.status} {response.body[:300]!r}")
        self._world.clients.work.counts[action] += 1

    # ---- the end

    def problems(self, load: Callable[[str], Document | None]) -> Iterator[str]:
        """Yield a message for each transfer that is lost, stored in part, or stored although it was refused."""
        stored = []
        for transfer in self._transfers:
            count = sum(load(id) is not None for id in transfer.records)
            if count == 1:
                yield f"{transfer} has left only one of its records"
            elif not count and transfer.status == 201:
                yield f"{transfer} is lost"
            elif count and transfer.status in REFUSALS:
                yield f"{transfer} is stored, although it was refused"
            stored += [transfer] if count else []
        yield from (f"{id} is lost" for id in (*BALLAST, *ACCOUNTS, *VAULTS) if load(id) is None)
        for id in (*VAULTS, *ACCOUNTS):
            account = load(id) or {"Balance": 0, "Transfers": []}
            own = [transfer for transfer in stored if id in transfer.amounts]
            numbers = sorted(transfer.number for transfer in own)
            if sorted(account["Transfers"]) != numbers:
                yield f"{id} has the transfers {sorted(account['Transfers'])}, and the records of {numbers}"
            elif account["Balance"] != BALANCE + sum(transfer.amounts[id] for transfer in own):
                yield f"the balance of {id} does not follow from its transfers: {account}"


def _put(id: str, document: Document) -> Document:
    collection = id.partition("/")[0].title()
    return {"Type": "PUT", "Id": id, "Document": {**document, "@metadata": {"@collection": collection}}}
