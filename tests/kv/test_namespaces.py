"""Namespaces, fair locks and lasting watches through `pynori.kv`, HTTP and `pynori kv`, against a real server."""

import asyncio
import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest

import pynori.kv
from pynori import errors, limits
from pynori.kv import Client, Entry, Event, Namespace
from tests.rpc.nodes import Node
from tests.servers import ROOT
from tests.waiting import WAIT_SECONDS, until, wait_until


@pytest.fixture
def space(kv: Client, prefix: bytes) -> Namespace:
    return kv.namespace("Test-" + prefix.decode().rstrip("/"))


def test_transactions(space: Namespace, kv: Client) -> None:
    first = space.put_many({"a": "1", "b": ""})["a"]
    assert space.get_many(["a", "b", "c"]) == [Entry(b"a", b"1", first), Entry(b"b", b"", first), None]
    assert kv.namespace(space.name.upper()).get("a").value == b"1" and space.name in kv.namespaces()
    with space.watch(prefix="", after=first) as watch:
        with space.transaction() as transaction:
            transaction.require("a", version=first).require("b", value="").require("c", exists=False)
            transaction.put("c", "3", ttl=3_600).delete("b")
        assert {next(watch), next(watch)} == {
            Event(b"c", b"3", transaction.version),
            Event(b"b", None, transaction.version),
        }
        assert transaction.commit() == transaction.version and watch.next(0.05) is None
    with pytest.raises(errors.PreconditionFailed, match="b'b' does not exist"):
        space.transaction().require("b", exists=True).put("a", "2").commit()
    with pytest.raises(ZeroDivisionError), space.transaction() as abandoned:
        abandoned.delete("a").put("b", 1 / 0)
    for condition in ({"if_absent": True}, {"if_match": transaction.version}):
        with pytest.raises(errors.PreconditionFailed):
            space.put("a", "2", **condition)
    assert [space.delete("a", if_match=first, idempotency_key="once") for _ in range(2)] == [True, True]
    assert not space.delete("a") and 3_000 < space.get("c").ttl <= 3_600


@pytest.mark.parametrize(
    ("call", "cause"),
    [
        (lambda kv, space: kv.namespace("a/b"), "ASCII letters, digits"),
        (lambda kv, space: kv.namespace(""), "1 to 64"),
        (lambda kv, space: kv.namespace(b"a"), "must be a string"),
        (lambda kv, space: space.transaction().require("a"), "needs a version, a value or exists"),
        (lambda kv, space: space.transaction().require("a", value="", exists=False), "excludes"),
        (lambda kv, space: space.put("a", "", if_locked=space.lock("l")), "the token of a lock"),
        (lambda kv, space: space.put("a", "", if_locked=kv.lock("l")), "a lock of the namespace"),
        (lambda kv, space: space.put("a", "", lease=0), "the id of a lease"),
        (lambda kv, space: space.put("a", "", lease=1, ttl=1), "a TTL or a lease"),
        (lambda kv, space: space.put_many({str(number): "" for number in range(1_001)}), "1000 writes"),
        (lambda kv, space: space.put_many(dict.fromkeys("abcde", bytes(1 << 20))), "at most"),
        (lambda kv, space: space.get_many(map(str, range(1_001))), "at most 1000 keys"),
        (lambda kv, space: space.lock("l", value=bytes(1_025)).acquire(), "at most 1024 bytes"),
        (lambda kv, space: space.lease(ttl=0), "ttl must be a positive number"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_wrong_arguments_name_their_cause(kv: Client, space: Namespace, call, cause: str) -> None:
    with pytest.raises(errors.BadRequest, match=cause):
        call(kv, space)


def test_large_values_and_many_keys(space: Namespace) -> None:
    large = dict.fromkeys(("l1", "l2", "l3"), bytes(1 << 20))
    with space.watch(prefix="l") as watch:
        space.put_many(large)
        assert [len(next(watch).value) for _ in large] == [1 << 20] * 3
    assert len(space.get("l1").value) == 1 << 20 and len(list(space.scan("l"))) == 3
    with pytest.raises(errors.InvalidArgument, match="at one instant"):
        space.get_many(large)
    count = limits.KV_DELETIONS_MAX + 1_000
    for start in range(0, count, 1_000):
        space.put_many({f"k{number:05}": "" for number in range(start, start + 1_000)})
    assert sum(1 for _ in space.scan("k", keys_only=True)) == count
    with pytest.raises(errors.LimitExceeded, match="outside a transaction"):
        space.transaction().delete_prefix("k").commit()
    assert space.delete_prefix("k") == count and [entry.key for entry in space.scan(limit=1)] == [b"l1"]


def test_a_lease_is_renewed_revoked_and_reported_lost(space: Namespace, node: Node) -> None:
    with space.lease(ttl=9) as lease:
        space.put_many({"a": "", "b": ""}, lease=lease)
        wait_until(lambda: space.get("a").ttl < 7.5)
        wait_until(lambda: space.get("b").ttl > 7.5)
        assert lease.held
    assert space.get_many(["a", "b"]) == [None, None] and not lease.held
    with pytest.raises(errors.LeaseLost), space.lease(ttl=WAIT_SECONDS) as lease:
        space.revoke_lease(lease.id)
    by_hand = space.grant_lease(ttl=WAIT_SECONDS)
    space.renew_lease(by_hand)
    space.revoke_lease(by_hand)
    with pytest.raises(errors.LeaseLost):
        space.put("a", "", lease=by_hand)


def test_a_guarded_write_is_refused_after_the_lock_has_passed_on(space: Namespace) -> None:
    with space.lock("leader", ttl=WAIT_SECONDS, value="first") as first:
        space.put("state", "1", if_locked=first)
        assert space.get("leader").value == b"first"
    with space.lock("leader", ttl=WAIT_SECONDS) as second:
        with pytest.raises(errors.LockLost):
            space.delete("state", if_locked=first)
        space.put("state", "2", if_locked=("leader", second.token))


@pytest.mark.parametrize("slots", [512, 3])
def test_fifty_waiters_are_served_in_order_with_few_writes(node: Node, prefix: bytes, slots: int) -> None:
    async def main() -> None:
        async with pynori.kv.aconnect(node.address, timeout=WAIT_SECONDS) as kv:
            kv.router.lock_slots = asyncio.Semaphore(slots)
            served, waiters = [], []

            async def work(number: int) -> None:
                async with kv.lock(prefix, ttl=600):
                    served.append(number)

            async with kv.lock(prefix, ttl=600) as first:
                calls = node.metric("kv_requests_total", operation="lock")
                for number in range(50):
                    waiters.append(asyncio.create_task(work(number)))
                    await until(lambda n=number: node.metric("kv_requests_total", operation="lock") > calls + n)
                assert not await kv.lock(prefix).acquire(timeout=0.01)
                waiters.pop(7).cancel()
            await asyncio.gather(*waiters)
            assert served == [number for number in range(50) if number != 7]
            async with kv.lock(prefix) as last:
                assert last.token - first.token < (110 if slots > 50 else 160)

    asyncio.run(main())


def test_a_release_that_is_cancelled_still_frees_the_lock(node: Node, prefix: bytes) -> None:
    async def main() -> None:
        async with pynori.kv.aconnect(node.address, timeout=WAIT_SECONDS) as kv:
            lock = kv.lock(prefix, ttl=600)
            assert await lock.acquire()
            release = asyncio.create_task(lock.release())
            await asyncio.sleep(0)
            release.cancel()
            async with kv.lock(prefix, timeout=WAIT_SECONDS):
                assert release.cancelled()

    asyncio.run(main())


def test_a_client_that_closes_finishes_its_releases_and_ends_its_renewals(node: Node, space: Namespace) -> None:
    async def main() -> None:
        async with pynori.kv.aconnect(node.address, timeout=WAIT_SECONDS) as kv:
            same = kv.namespace(space.name)
            revoked, kept = await same.lease(ttl=600), await same.lease(ttl=600)
            await same.transaction().put("revoked", "", lease=revoked).put("kept", "", lease=kept).commit()
            revocation = asyncio.create_task(revoked.revoke())
            await asyncio.sleep(0)
            revocation.cancel()
        await until(lambda: len(asyncio.all_tasks()) == 1)

    asyncio.run(main())
    wait_until(lambda: [entry.key for entry in space.scan()] == [b"kept"])


def test_asyncio(node: Node, space: Namespace) -> None:
    async def main() -> None:
        async with pynori.kv.aconnect(node.address, timeout=WAIT_SECONDS) as kv:
            same = kv.namespace(space.name)
            missing, token = await same.get_with_token("a")
            async with same.lease() as lease, same.lock("lock") as lock, same.transaction() as transaction:
                transaction.require_lock(lock).put("a", "1", lease=lease)
            async with same.watch("a", resume_token=token) as watch:
                assert [missing, (await anext(watch)).value, (await anext(watch)).value] == [None, b"1", None]
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(main())


def send(node: Node, method: str, target: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes, str]:
    """Return the status, the body and the ETag of a response."""
    fields = {name.replace("_", "-"): value for name, value in headers.items()}
    request = urllib.request.Request(node.url + target, body, fields, method=method)
    try:
        response = urllib.request.urlopen(request, timeout=WAIT_SECONDS)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read(), response.headers["ETag"]


@pytest.mark.parametrize("in_namespace", [True, False])
def test_conditions_over_http(node: Node, space: Namespace, prefix: bytes, in_namespace: bool) -> None:
    query = f"?namespace={space.name}" if in_namespace else "?"
    target = f"/kv/{prefix.decode()}a{query}"
    assert send(node, "PUT", target, b"0", If_Match="*")[0] == send(node, "DELETE", target, If_Match="*")[0] == 412
    assert send(node, "GET", target, If_None_Match="*")[0] == 404
    first = send(node, "PUT", target, b"1", If_None_Match="*")[2]
    assert send(node, "GET", target, If_None_Match=first) == (304, b"", first)
    second = send(node, "PUT", target + "&ttl_ms=600000", b"2", If_Match="*")[2]
    assert send(node, "GET", target, If_None_Match=first) == (200, b"2", second)
    (entry,) = json.loads(send(node, "GET", f"/kv{query}&prefix={prefix.decode()}")[1])["entries"]
    assert entry["ttl_ms"] and (space.get(prefix + b"a") is not None) == in_namespace
    assert send(node, "DELETE", target, If_Match=first)[0] == 412
    assert json.loads(send(node, "DELETE", target, If_Match="*")[1])["tombstoned"]
    assert send(node, "PUT", "/kv/a?namespace=", b"")[0] == 400


def test_the_command_line(node: Node, space: Namespace) -> None:
    def run(*words: str, code: int = 0) -> str:
        command, environment = [sys.executable, "-m", "pynori", "kv", *words], {"PYNORI_RPC_ADDR": node.address}
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, env=os.environ | environment)
        assert done.returncode == code and "Traceback" not in done.stderr, done.stderr
        return done.stdout

    option = f"--namespace={space.name}"
    run("put", "jobs/1", "new", option)
    assert run("scan", option) == "jobs/1\tnew\n" and space.name in run("namespaces").split()
    run("delete", "jobs/", "--prefix", code=2)
    assert "'jobs/': 1" in run("delete", "jobs/", "--prefix", "--dry-run", option) and space.get("jobs/1")
    assert json.loads(run("delete", "jobs/", "--prefix", "--json", option))["deleted"] == 1
    run("get", "jobs/1", option, code=5)


@pytest.mark.parametrize("stop", ["terminate", "kill"])
def test_quiet_watches_outlast_a_truncated_log_and_a_restart(tmp_path: Path, stop: str) -> None:
    with (
        Node(tmp_path, "--total-shards=1", "--shard-log-size-mb=1").start() as node,
        pynori.kv.connect(node.address, timeout=WAIT_SECONDS) as kv,
    ):
        version = kv.put("config/limit", "1")
        watches = [kv.watch("config/limit"), kv.watch(prefix="config/"), kv.watch("config/new")]
        for _ in range(8):
            kv.put("busy", bytes(1 << 20))
        wait_until(lambda: node.metric("raft_log_size_bytes") < 3 << 20)
        missing, token = kv.get_with_token("config/new")
        if stop == "kill":
            for watch in watches:
                wait_until(lambda watch=watch: watch.next(0.01) or watch.resume_token == token)
        else:
            kv.put_many({f"busy/{number}": bytes(1 << 20) for number in range(3)})
            missing, token = kv.get_with_token("config/new")
            node.process.terminate()
            node.process.wait(WAIT_SECONDS)
        node.kill()
        node.start()
        watches += [kv.watch("config/limit", after=version), kv.watch("config/new", resume_token=token)]
        kv.put("config/limit", "2")
        kv.put("config/new", "2")
        assert missing is None and [next(watch).value for watch in watches] == [b"2"] * 5


def test_reads_start_no_shard(tmp_path: Path) -> None:
    with Node(tmp_path).start() as node, pynori.kv.connect(node.address, timeout=WAIT_SECONDS) as kv:
        with kv.watch(prefix="services/") as watch:
            assert kv.get("a") is None and kv.get_many(["b"]) == [None] and not list(kv.namespace("n").scan())
            assert node.metric("kv_shards_started") == 0
            kv.put_many({f"services/{name}": "" for name in "abc"})
            assert {next(watch).key for _ in "abc"} == {entry.key for entry in kv.scan("services/")}
            assert len(watch.resume_token) < 40
        assert node.metric("kv_shards_started") == 3


@pytest.mark.parametrize(
    ("name", "lines"),
    [
        ("transfer", ["14 of 20 transfers were made: {'ada': 2, 'grace': 98}"]),
        ("leader_election", ["ada leads", "grace leads", "edsger leads", "first leader is refused"]),
        ("service_registry", ["web1:8000', 'http://web2", "expired: ['http://web1:8000']", "its lease: []"]),
    ],
)
def test_the_examples(node: Node, name: str, lines: list[str]) -> None:
    command = [sys.executable, f"examples/key_value/{name}.py", node.address]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=2 * WAIT_SECONDS)
    assert not done.stderr and [line for line in lines if line not in done.stdout] == [], done.stdout
