"""`pynori.kv` and `pynori kv` against one real server, and the examples of the manual.

The fixture `kv` is a client of that server, and `prefix` keeps the keys of each test apart.
"""

import asyncio
import json
import os
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest

import pynori.kv
from pynori import errors
from pynori.kv import Client, Entry, Event, Version
from tests.rpc.nodes import Node
from tests.servers import ROOT
from tests.system.e2e.test_manual import EXAMPLE, page, perform
from tests.waiting import WAIT_SECONDS, wait_until


def test_values_conditions_and_expiry(kv: Client, prefix: bytes) -> None:
    key = prefix + "ß".encode()
    assert kv.get(key) is None and not kv.delete(key)
    first = kv.put(key.decode(), "", if_absent=True)
    assert kv.get(bytearray(key)) == kv.get(key, stale=True) == Entry(key, b"", first)
    second = kv.put(key, memoryview(b"\xff"), if_match=first, ttl=timedelta(hours=1))
    assert second > first and 3000 < kv.get(key).ttl <= 3600
    for condition in ({"if_absent": True}, {"if_match": first}):
        with pytest.raises(errors.PreconditionFailed):
            kv.put(key, "x", **condition)
    assert [kv.delete(key, if_match=second, idempotency_key="once") for _ in range(2)] == [True, True]
    kv.put(key, "short", ttl=0.0001)
    wait_until(lambda: kv.get(key) is None)


@pytest.mark.parametrize(
    ("call", "cause"),
    [
        (lambda kv: kv.put("a", 5), "value must be bytes or a string, got int"),
        (lambda kv: kv.put("\ud800", ""), "key cannot be encoded"),
        (lambda kv: kv.put("a", "", ttl=0), "ttl must be a positive number"),
        (lambda kv: kv.put("a", "", ttl=float("nan")), "ttl must be a positive number"),
        (lambda kv: kv.put("a", "", if_match=(1, 2)), "if_match must be a Version"),
        (lambda kv: kv.put("a", "", if_match=Version(1, 2), if_absent=True), "exclude each other"),
        (lambda kv: kv.put("a", bytes(2 << 20)), "at most 1048576 bytes"),
        (lambda kv: kv.put_many({"a": bytes(5 << 20)}), "at most"),
        (lambda kv: kv.put_many({"": ""}), "at least one byte"),
        (lambda kv: kv.get_many("abc"), "a list of keys"),
        (lambda kv: kv.scan(limit=-1), "limit must be"),
        (lambda kv: kv.watch(), "either a key or a prefix"),
        (lambda kv: kv.lock("a").release(), "is not held"),
        (lambda kv: kv.close() or kv.get("a"), "the client is closed"),
        (lambda kv: pynori.kv.connect("http://a,https://b"), "all or none with https"),
        (lambda kv: pynori.kv.connect("a:port"), "is not an address"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_wrong_arguments_name_their_cause(kv: Client, call, cause: str) -> None:
    with pytest.raises(errors.BadRequest, match=cause):
        call(kv)


def test_wrong_addresses_name_their_cause(node: Node, dead_url: str) -> None:
    threads = threading.active_count()
    for address, timeout, cause in (
        (dead_url, 0.2, "cannot be reached|has not responded"),
        (node.url, WAIT_SECONDS, "is an HTTP address"),
        (f"https://{node.address}", WAIT_SECONDS, "does not speak TLS"),
    ):
        with pytest.raises(errors.NodesNotReachable, match=cause):
            pynori.kv.connect(address, timeout=timeout)
    with pynori.kv.connect([dead_url, node.address], timeout=WAIT_SECONDS) as kv:
        assert kv.get("missing") is None
    assert threading.active_count() <= threads


def test_batches_and_scans_beyond_one_message(kv: Client, prefix: bytes) -> None:
    items = {prefix + b"%04d" % number: bytes(700_000 if number % 300 == 0 else 3) for number in range(2100)}
    versions = kv.put_many(items)
    expected = [Entry(key, value, versions[key]) for key, value in items.items()]
    assert kv.get_many(iter([prefix, *items])) == [None, *expected]
    assert list(kv.scan(prefix)) == expected
    some = kv.scan(prefix, start_after=expected[9].key, limit=1001, keys_only=True)
    assert [(entry.key, entry.value) for entry in some] == [(entry.key, b"") for entry in expected[10:1011]]
    assert list(kv.scan(prefix, limit=0)) == list(kv.scan(prefix + b"x")) == kv.get_many([]) == []


def test_watches(kv: Client, prefix: bytes) -> None:
    key = prefix + b"a"
    with kv.watch(prefix=prefix) as watch:
        assert watch.next(timeout=0.01) is None
        first = kv.put(key, "1")
        assert next(watch) == Event(key, b"1", first)
        token = watch.resume_token
        kv.delete(key)
        kv.put(key, "", ttl=0.01)
        later = [next(watch) for _ in range(3)]
        assert [(event.value, event.expired) for event in later] == [(None, False), (b"", False), (None, True)]
        threading.Timer(0.01, watch.close).start()
        assert list(watch) == []
    for again in (kv.watch(prefix=prefix, resume_token=token), kv.watch(key, after=first)):
        assert [next(again) for _ in later] == later
    threading.Timer(0.01, kv.close).start()
    assert list(again) == []


def test_a_watch_begins_with_a_large_backlog(kv: Client, prefix: bytes) -> None:
    first, *later = (kv.put(prefix, bytes(1 << 20)) for _ in range(9))
    with kv.watch(prefix, after=first) as watch:
        assert [next(watch).version for _ in later] == later


def test_a_lock_has_one_holder_at_a_time_and_rising_tokens(kv: Client, prefix: bytes) -> None:
    tokens = []

    def work(_: int) -> None:
        with kv.lock(prefix, ttl=WAIT_SECONDS) as lock:
            count = len(tokens)
            assert lock.held and kv.get(prefix)
            tokens[count:] = [lock.token]

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(20)))
    assert len(tokens) == 20 and tokens == sorted(set(tokens)) and kv.get(prefix) is None


def test_a_lock_is_renewed_and_its_loss_is_reported(kv: Client, prefix: bytes) -> None:
    with pytest.raises(errors.LockLost), kv.lock(prefix, ttl=9) as lock:
        wait_until(lambda: kv.get(prefix).version.index > lock.token)
        with pytest.raises(errors.RequestTimeout, match="was not free"), kv.lock(prefix, timeout=0.05):
            pass
        kv.put(prefix, "taken")
        wait_until(lambda: not lock.held)
    assert kv.get(prefix).value == b"taken"


def test_the_lock_of_a_dead_holder_expires(kv: Client, node: Node, prefix: bytes) -> None:
    with pynori.kv.connect(node.address, timeout=WAIT_SECONDS) as other:
        assert (lost := other.lock(prefix, ttl=0.5)).acquire()
    with kv.lock(prefix, ttl=WAIT_SECONDS) as lock:
        assert lock.token > lost.token and not lost.held


def test_asyncio(node: Node, prefix: bytes) -> None:
    async def main() -> None:
        async with pynori.kv.aconnect(node.address, timeout=WAIT_SECONDS) as kv, kv.watch(prefix) as watch:
            cancelled = asyncio.create_task(kv.get(prefix))
            await asyncio.sleep(0)
            cancelled.cancel()
            async with kv.lock(prefix, ttl=WAIT_SECONDS) as lock:
                assert (await anext(watch)).version.index == lock.token
                assert [entry.key async for entry in kv.scan(prefix)] == [prefix]
            assert (await watch.next()).value is None
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(main())


def test_a_program_forks_and_exits_without_closing_and_loads_no_engine(node: Node, prefix: bytes) -> None:
    program = f"""
import os, sys, pynori.kv
kv = pynori.kv.connect({node.address!r}, timeout={WAIT_SECONDS})
kv.put({prefix!r}, "parent")
if os.fork() == 0:
    kv.put({prefix!r}, kv.get({prefix!r}).value + b" child")
    sys.exit(0)
os.wait()
print(kv.get({prefix!r}).value, [each for each in sys.modules if each.startswith(("pynori_core.", "grpc", "google.p"))])
"""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=2 * WAIT_SECONDS)
    loaded = sorted(re.findall(r"'([\w.]+)'", done.stdout))
    assert done.stdout.startswith("b'parent child'") and not done.stderr, done.stderr
    assert loaded == ["pynori_core.cython_runtime", "pynori_core.rpc"]


def test_the_command_line(node: Node, prefix: bytes, dead_url: str) -> None:
    def run(*words: str | bytes, code: int = 0, input: bytes = b"") -> bytes:
        command, environment = [sys.executable, "-m", "pynori", "kv", *words], {"PYNORI_RPC_ADDR": node.address}
        done = subprocess.run(command, cwd=ROOT, input=input, capture_output=True, env=os.environ | environment)
        assert done.returncode == code and b"Traceback" not in done.stderr, done.stderr
        return done.stdout

    key, value = prefix + b"\xff\t", b"\0\x1b\\\n\xfe\r\n"
    version = run("put", key, "--ttl=1h", input=value).strip()
    assert run("get", key) == value
    assert run("scan", prefix) == prefix + rb"\xff\t" + b"\t" + rb"\u0000\u001b\\\n\xfe\r\n" + b"\n"
    run("put", key, "other", "--if-absent", code=6)
    assert run("delete", key, b"--if-match=" + version, "--dry-run").startswith(b"would delete the key")
    run("delete", key, b"--if-match=" + version)
    run("get", key, code=5)
    event = json.loads(run("watch", key, b"--after=" + version, "--count=1", "--json"))
    assert event["type"] == "delete" and "key_base64" in event
    run("put", key, input=bytes((1 << 20) + 1), code=2)
    run("get", key, "--rpc-addr", dead_url, "--timeout=100ms", code=3)


def test_the_examples_of_the_manual(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = page("key-value").replace("127.0.0.1:6000", node.address).replace("http://127.0.0.1:8080", node.url)
    monkeypatch.setenv("PYNORI_RPC_ADDR", node.address)
    blocks = [block for _, block, _ in EXAMPLE.findall(text) if not block.startswith("pynori serve")]
    perform("\n".join(blocks), node.url, tmp_path)
    exec("\n".join(re.findall(r"```python\n(.*?)```", text, re.DOTALL)), {})
    for key, hash, *shards in re.findall(r"\| `(\S+)` \| `(\w{16})` \| (\d+) \| (\d+) \|", text):
        assert [pynori.kv.shard_of(key, count) for count in (1024, 256)] == list(map(int, shards)), hash
