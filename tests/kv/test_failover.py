"""The client on three real nodes: it calls leaders, and applies and delivers everything once through failures."""

import asyncio
import contextlib
import signal
from collections import Counter
from collections.abc import Iterator

import grpc
import pytest

import pynori.kv
from pynori import errors
from pynori.kv import shard_of
from pynori.rpc import methods
from pynori.rpc.channel import LOST, Channel
from pynori.rpc.status import RpcError, Status
from tests.rpc import generated
from tests.rpc.nodes import GRPC_OPTIONS, Node
from tests.waiting import WAIT_SECONDS, until, wait_until

SHARDS = 12


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Node]]:
    folder, started = tmp_path_factory.mktemp("three"), {}
    with contextlib.ExitStack() as stack:
        for name in "abc":
            seeds = [f"--seed-nodes={started['a'].address}"] if started else []
            node = Node(folder / name, f"--node-id={name}", f"--total-shards={SHARDS}", *seeds)
            started[name] = stack.enter_context(node.start())
        with pynori.kv.connect(started["a"].address, timeout=WAIT_SECONDS) as kv:
            wait_until(lambda: len(kv.cluster().nodes) == 3)
            kv.put_many({f"first/{number}": "" for number in range(100)})
        yield started


def leader_of(view, key: bytes) -> str:
    return next((each.node_id for each in view.shards[shard_of(key, SHARDS)].replicas if each.leader), "")


def shorten_timeout(kv: pynori.kv.Client) -> None:
    """For a call that is to fail. Connecting may take longer on a loaded machine."""
    kv._current.client._router.timeout_s = 2


def test_calls_go_to_the_leaders_and_any_node_serves_any_key(nodes: dict[str, Node], prefix: bytes) -> None:
    keys = [prefix + b"%d" % number for number in range(60)]

    def goes_to_the_leaders() -> bool:
        before = {name: node.metric("kv_requests_total", operation="put") for name, node in nodes.items()}
        for key in keys:
            kv.put(key, key)
        got = {name: node.metric("kv_requests_total", operation="put") - before[name] for name, node in nodes.items()}
        return all(got.values()) and got == Counter(leader_of(kv.cluster(), key) for key in keys)

    with pynori.kv.connect(nodes["b"].address, timeout=WAIT_SECONDS) as kv:
        wait_until(goes_to_the_leaders)
    for node in nodes.values():
        with grpc.insecure_channel(node.address, GRPC_OPTIONS) as channel:
            get, request = generated.stub(channel).Get, generated.messages().GetRequest
            assert [get(request(key=key)).value for key in keys] == keys


def test_a_lost_response_is_not_applied_twice(nodes: dict[str, Node], prefix: bytes, monkeypatch) -> None:
    """While responses keep getting lost, the outcome is reported as unknown."""
    call, losses = Channel.call, []

    async def lossy(channel: Channel, method, request, timeout_s: float):
        response = await call(channel, method, request, timeout_s)
        if method is not methods.GET and losses and losses.pop():
            raise RpcError(Status.UNAVAILABLE, "lost", LOST)
        return response

    monkeypatch.setattr(Channel, "call", lossy)
    with pynori.kv.connect(nodes["a"].address, timeout=WAIT_SECONDS) as kv, kv.watch(prefix) as watch:
        losses += [False, True, True] * 3
        versions = [kv.put(prefix, "1", if_absent=True), kv.put_many({prefix: "2"})[prefix]]
        assert kv.delete(prefix) and not losses
        versions.append(kv.put(prefix, "3"))
        events = [next(watch) for _ in range(4)]
        assert [each.version for each in events if each.value] == versions
    with pynori.kv.connect(nodes["a"].address, timeout=WAIT_SECONDS) as kv, pytest.raises(errors.OutcomeNotKnown):
        losses += [True] * 1000
        shorten_timeout(kv)
        kv.put(prefix, "4")


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL, signal.SIGTERM], ids=lambda each: each.name)
def test_counters_watches_and_locks_survive_a_node(nodes: dict[str, Node], prefix: bytes, fault: int) -> None:
    """The node leads the counter's shard, and is the only one that the client was given."""
    key, confirmed, seen = prefix + b"counter", [], []

    async def count(kv: pynori.kv.AsyncClient) -> None:
        while True:
            entry = await kv.get(key)
            with contextlib.suppress(errors.PreconditionFailed):
                await kv.put(key, str(int(entry.value) + 1), if_match=entry.version)
                confirmed.append(int(entry.value) + 1)
            if len(confirmed) >= goal:
                return

    async def follow(watch: pynori.kv.AsyncWatch) -> None:
        async for event in watch:
            seen.append(int(event.value))

    async def main() -> None:
        nonlocal goal
        async with pynori.kv.aconnect(victim.address, timeout=WAIT_SECONDS) as kv:
            await kv.put(key, "0")
            async with kv.lock("lock", ttl=WAIT_SECONDS), kv.watch(prefix=prefix) as watch:
                following = asyncio.create_task(follow(watch))
                counting = asyncio.gather(*(count(kv) for _ in range(3)))
                await until(lambda: len(confirmed) > 5)
                victim.process.send_signal(fault)
                await until(lambda: fault == signal.SIGSTOP or victim.process.poll() is not None)
                goal = len(confirmed) + 20
                await counting
                await until(lambda: len(seen) >= len(confirmed) or following.done())
            await following
            assert sorted(confirmed) == seen == list(range(1, int((await kv.get(key)).value) + 1))

    with pynori.kv.connect(nodes["a"].address, timeout=WAIT_SECONDS) as kv:
        wait_until(lambda: leader_of(kv.cluster(), key))
        victim, goal = nodes[leader_of(kv.cluster(), key)], float("inf")
    try:
        asyncio.run(main())
    finally:
        victim.kill()
        victim.start()


def test_a_node_without_a_majority_ends_its_watches_and_serves_stale_reads(
    nodes: dict[str, Node], prefix: bytes
) -> None:
    m, others = generated.messages(), [nodes["b"].process, nodes["c"].process]
    with grpc.insecure_channel(nodes["a"].address, GRPC_OPTIONS) as channel:
        stub = generated.stub(channel)
        changes = stub.Watch(m.WatchRequest(key=prefix), timeout=WAIT_SECONDS)
        next(changes)
        stub.Put(m.PutRequest(key=prefix, value=b"1"), timeout=WAIT_SECONDS)
        assert next(changes).events[0].value == b"1"
        try:
            for process in others:
                process.send_signal(signal.SIGSTOP)
            with pytest.raises(grpc.RpcError, match="cannot reach a majority"):
                next(changes)
            with pynori.kv.connect(nodes["a"].address, timeout=WAIT_SECONDS) as kv:
                assert kv.get(prefix, stale=True).value == b"1"
                shorten_timeout(kv)
                with pytest.raises((errors.Unavailable, errors.RequestTimeout)):
                    kv.get(prefix)
        finally:
            for process in others:
                process.send_signal(signal.SIGCONT)
