"""The calls of the key-value service give the same results on every node of a simulated cluster."""

import pytest
from pynori_core.keyvalue import Result, shard_of

from pynori import limits
from pynori.errors import (
    HistoryGone,
    InvalidArgument,
    KeyMissing,
    LimitExceeded,
    OperationFailed,
    Unavailable,
    VersionMismatch,
)
from pynori.keyvalue.exports import items_of
from pynori.keyvalue.types import ABSENT, HostOptions, Put
from tests.keyvalue.simulation import Simulation


@pytest.fixture(params=[1, 3, 5], ids=lambda nodes: f"{nodes} nodes")
def cluster(request) -> Simulation:
    return Simulation(1, nodes=request.param)


def keys_at(cluster: Simulation, number: int):
    return cluster.hosts[1 + number % len(cluster.hosts)].keys


def version(result: Result) -> tuple[int, int]:
    return result.term, result.index


def fill(cluster: Simulation, values: dict[bytes, bytes]) -> list[Result]:
    results = cluster.call(keys_at(cluster, 0).put_many, [Put(*each) for each in values.items()])
    assert all(isinstance(each, Result) for each in results), results
    return results


def test_any_node_serves_any_key(cluster: Simulation) -> None:
    for number in range(20):
        key = b"key-%d" % number
        missing = cluster.call(keys_at(cluster, number).get, key)
        assert (missing.found, version(missing)) == (False, (0, 0))
        written = cluster.call(keys_at(cluster, number + 1).put, key, b"v" * number)
        read = cluster.call(keys_at(cluster, number + 2).get, key)
        assert (read.found, read.value, version(read)) == (True, b"v" * number, version(written))
        assert written.term > 0
        assert cluster.call(keys_at(cluster, number + 3).delete, key).found
        assert not cluster.call(keys_at(cluster, number + 4).delete, key).found
        assert not cluster.call(keys_at(cluster, number).get, key).found


def test_conditions(cluster: Simulation) -> None:
    keys = keys_at(cluster, 2)
    assert isinstance(cluster.call(keys.put, b"k", b"0", if_match=(1, 1)), KeyMissing)
    assert isinstance(cluster.call(keys.delete, b"k", if_match=(1, 1)), KeyMissing)
    first = cluster.call(keys.put, b"k", b"1", if_match=ABSENT)
    assert isinstance(cluster.call(keys.put, b"k", b"2", if_match=ABSENT), VersionMismatch)
    second = cluster.call(keys.put, b"k", b"2", if_match=version(first))
    assert second.index > first.index
    assert isinstance(cluster.call(keys.delete, b"k", if_match=version(first)), VersionMismatch)
    assert cluster.call(keys.get, b"k").value == b"2"
    assert cluster.call(keys.delete, b"k", if_match=version(second)).found


def test_an_idempotency_key_is_remembered_for_a_time(cluster: Simulation) -> None:
    """Also a refusal is: a first attempt that comes late must not succeed after the second has failed."""
    keys = keys_at(cluster, 1)
    first = cluster.call(keys.put, b"k", b"1", idempotency_key=b"a")
    assert isinstance(cluster.call(keys.put, b"k", b"x", if_match=ABSENT, idempotency_key=b"b"), VersionMismatch)
    assert cluster.call(keys.delete, b"k", idempotency_key=b"a").found
    assert cluster.call(keys.delete, b"k", idempotency_key=b"a").found
    assert isinstance(cluster.call(keys.put, b"k", b"x", if_match=ABSENT, idempotency_key=b"b"), VersionMismatch)
    assert version(cluster.call(keys_at(cluster, 2).put, b"k", b"1", idempotency_key=b"a")) == version(first)
    assert not cluster.call(keys.get, b"k").found


def test_idempotency_keys_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KV_IDEMPOTENCY_WRITES", 10)
    cluster = Simulation(1, nodes=1, shards=1)
    keys = keys_at(cluster, 0)
    written = [cluster.call(keys.put, b"k", b"", idempotency_key=b"%d" % each) for each in range(100)]
    assert sum(key.startswith(b"i") for key in cluster.disks[1].stores[2]) <= 22
    assert cluster.call(keys.put, b"k", b"", idempotency_key=b"90").index == written[90].index
    assert cluster.call(keys.put, b"k", b"", idempotency_key=b"0").index > written[-1].index


def test_bad_input_is_refused_with_its_cause() -> None:
    cluster = Simulation(1, nodes=1)
    keys = keys_at(cluster, 0)
    for arguments, options, kind, cause in [
        ((b"", b""), {}, InvalidArgument, "at least one byte"),
        ((b"k" * 1025, b""), {}, LimitExceeded, "got 1025"),
        ((b"k", bytes(2**20 + 1)), {}, LimitExceeded, "a value"),
        ((b"k", b""), {"ttl_ms": 2**64 - 1}, InvalidArgument, "TTL"),
        ((b"k", b""), {"idempotency_key": bytes(257)}, LimitExceeded, "idempotency"),
        ((b"k", b""), {"if_match": (2**64 - 1, 2**64 - 1)}, KeyMissing, "does not exist"),
        ((b"k", b""), {"if_match": (-1, 0)}, InvalidArgument, "version"),
    ]:
        error = cluster.call(keys.put, *arguments, **options)
        assert isinstance(error, kind) and cause in str(error)
    assert cluster.call(keys.put, b"\xff" * 1024, bytes(2**20)).found
    assert len(cluster.call(keys.scan, b"\xff").items[0][1].value) == 2**20
    cluster.hosts[1].close()
    assert isinstance(cluster.call(keys.get, b"k"), Unavailable)


def test_a_batch_keeps_the_order_of_puts_of_one_key(cluster: Simulation) -> None:
    puts = [Put(b"a", b"1"), Put(b"", b""), Put(b"a", bytes(2**21)), Put(b"b", b"2"), Put(b"a", b"3")]
    outcomes = cluster.call(keys_at(cluster, 1).put_many, puts)
    assert [type(each) for each in outcomes] == [Result, InvalidArgument, LimitExceeded, Result, Result]
    assert [each.value for each in cluster.call(keys_at(cluster, 2).get_many, [b"b", b"c", b"a"])] == [b"2", b"", b"3"]
    assert cluster.call(keys_at(cluster, 2).get_many, []) == []


def scan_all(cluster: Simulation, prefix: bytes, **options) -> list[tuple[bytes, bytes]]:
    found, after = [], None
    while True:
        page = cluster.call(keys_at(cluster, len(found)).scan, prefix, after=after, **options)
        assert len(page.items) <= options.get("limit", 1000)
        assert sum(len(each.value) for _, each in page.items) <= limits.KV_PAGE_SIZE_BYTES
        found += [(key, each.value) for key, each in page.items]
        if not page.more:
            return found
        after = page.items[-1][0]


def test_scans_are_ordered_and_complete(cluster: Simulation) -> None:
    values = {b"%s/%d" % (prefix, each): b"%d" % each for prefix in (b"a", b"b", b"\xff") for each in range(100)}
    values |= {b"large/%d" % each: bytes([each]) * 900_000 for each in range(8)}
    fill(cluster, values)
    for prefix, limit in [(b"", 1000), (b"b/", 7), (b"b/1", 1), (b"\xff", 30), (b"c", 5), (b"large", 100)]:
        expected = sorted(each for each in values.items() if each[0].startswith(prefix))
        assert scan_all(cluster, prefix, limit=limit) == expected
    assert scan_all(cluster, b"large", keys_only=True) == [(b"large/%d" % each, b"") for each in range(8)]
    assert cluster.call(keys_at(cluster, 0).scan, b"a", after=b"b").items == []


def test_keys_expire_by_the_log(cluster: Simulation) -> None:
    keys, events = keys_at(cluster, 1), []
    keys_at(cluster, 4).watch(b"", events.extend, is_prefix=True)
    cluster.run(1)
    for key in (b"read", b"unread", b"renewed", b"kept"):
        cluster.call(keys.put, key, b"v", ttl_ms=1_000)
    cluster.run(0.9)
    assert 0 < cluster.call(keys.get, b"read").ttl_ms <= 100
    cluster.call(keys.put, b"renewed", b"v", ttl_ms=5_000)
    cluster.call(keys.put, b"kept", b"v")
    cluster.run(0.101)
    assert not cluster.call(keys.get, b"read").found
    assert cluster.call(keys.put, b"read", b"new", if_match=ABSENT).found
    cluster.run(1)
    assert [key for key, _ in scan_all(cluster, b"")] == [b"kept", b"read", b"renewed"]
    cluster.run(5)
    assert sorted(each.key for each in events if each.is_expired) == [b"read", b"renewed", b"unread"]
    stored = [key for disk in cluster.disks.values() for store, items in disk.stores.items() if store for key in items]
    assert {key for key in stored if key[:1] in (b"k", b"x")} == {b"kkept", b"kread"}


def test_a_watch_resumes_on_another_node_without_gaps_or_repeats(cluster: Simulation) -> None:
    fill(cluster, {b"w/old": b"0"})
    page, events = cluster.call(keys_at(cluster, 1).scan, b"w/"), []
    fill(cluster, {b"w/%d" % each: b"1" for each in range(30)} | {b"other": b""})
    watch = keys_at(cluster, 2).watch(b"w/", events.extend, is_prefix=True, resume=page.resume)
    cluster.run(1)
    assert len(events) == 30
    watch.pause()
    fill(cluster, {b"w/%d" % each: b"2" for each in range(30)})
    cluster.run(1)
    assert len(events) == 30
    watch.resume()
    cluster.run(1, lambda: len(events) > 35)
    watch.cancel()
    keys_at(cluster, 3).watch(b"w/", events.extend, is_prefix=True, resume=watch.token())
    cluster.call(keys_at(cluster, 0).put, b"w/0", b"refused", if_match=ABSENT)
    cluster.call(keys_at(cluster, 0).delete, b"w/0")
    cluster.run(1)
    assert len(events) == 61
    for number in range(30):
        values = [each.value for each in events if each.key == b"w/%d" % number]
        assert values == ([b"1", b"2"] if number else [b"1", b"2", None])


def test_a_watch_of_a_key_begins_after_a_version(cluster: Simulation) -> None:
    keys, deliveries = keys_at(cluster, 4), []
    written = [cluster.call(keys.put, b"k", b"%d" % each) for each in range(4)]
    keys.watch(b"k", deliveries.append, after_index=written[1].index)
    cluster.run(1)
    cluster.call(keys.put, b"kk", b"")
    cluster.call(keys.put, b"k", b"4")
    cluster.run(1)
    assert deliveries[0] == [] and [event.value for each in deliveries for event in each] == [b"2", b"3", b"4"]
    assert isinstance(cluster.call(keys.watch, b"k", is_prefix=True, after_index=1), InvalidArgument)
    assert isinstance(cluster.call(keys.watch, b"k", resume=b"\x93nonsense"), InvalidArgument)
    assert isinstance(cluster.call(keys.watch, b"k", after_index=1_000), HistoryGone)


def test_a_watch_says_when_its_history_is_gone() -> None:
    cluster, deliveries = Simulation(1, shards=1, options=HostOptions(log_size_bytes=1_000, log_entries_min=4)), []
    first = cluster.call(keys_at(cluster, 0).put, b"k0", b"first")
    fill(cluster, {b"k%d" % each: b"v" for each in range(100)})
    cluster.run(2)
    keys_at(cluster, 1).watch(b"k0", deliveries.append, after_index=first.index)
    cluster.run(1)
    assert isinstance(deliveries[-1], HistoryGone) and "Read the keys again" in str(deliveries[-1])


def export(cluster: Simulation, number: int, shard: int, between=lambda: None) -> list[bytes]:
    parts = []
    running = keys_at(cluster, number).export(shard, parts.append)
    while not parts or parts[-1] is not None:
        count = len(parts)
        running.next()
        assert cluster.run(10, lambda count=count: len(parts) > count) and not isinstance(parts[-1], Exception)
        between()
    return parts[:-1]


def restore(cluster: Simulation, number: int, shard: int, parts: list[bytes], between=lambda: None):
    rest = iter(parts)
    return cluster.call(keys_at(cluster, number).restore, shard, lambda give: (between(), give(next(rest, None))))


def test_a_shard_is_exported_as_of_one_instant_and_restored_at_once(cluster: Simulation) -> None:
    names = [name for each in range(200) if shard_of(name := b"k%d" % each, 8) == 0]
    fill(cluster, dict.fromkeys(names[1:], b"old" * 20_000))
    cluster.call(keys_at(cluster, 0).put, names[1], b"short", ttl_ms=20_000)
    parts = export(cluster, 4, 0, lambda: fill(cluster, dict.fromkeys(names, b"new")))
    assert len(parts) > 2 and sorted(item[0] for part in parts for item in items_of(part)) == sorted(names[1:])
    deliveries, written = [], []
    keys_at(cluster, 1).watch(names[2], deliveries.append)
    cluster.run(1)
    assert restore(cluster, 3, 0, parts, lambda: keys_at(cluster, 0).put(names[2], b"new", written.append)) is None
    first, short, third = cluster.call(keys_at(cluster, 2).get_many, names[:3])
    assert not first.found and 19_000 < short.ttl_ms <= 20_000 and third.value == b"old" * 20_000
    assert third.index > written[-2].index
    assert cluster.call(keys_at(cluster, 2).put, names[2], b"", if_match=version(third)).found
    cluster.run(21)
    assert isinstance(deliveries[-1], HistoryGone) and len(scan_all(cluster, b"")) == len(names) - 2


def test_a_restore_refuses_what_does_not_belong() -> None:
    cluster = Simulation(1)
    fill(cluster, {b"k%d" % each: b"v" for each in range(40)})
    parts = export(cluster, 0, 0)
    assert "belongs to shard 0" in str(restore(cluster, 1, 1, parts))
    assert "malformed" in str(restore(cluster, 1, 0, [parts[0][:-3]]))
    gives, outcomes = [], []
    keys_at(cluster, 0).restore(0, gives.append, outcomes.append)
    cluster.run(1)
    assert restore(cluster, 1, 0, parts) is None
    gives[0](None)
    cluster.run(1)
    assert isinstance(outcomes[0], OperationFailed) and len(scan_all(cluster, b"")) == 40
