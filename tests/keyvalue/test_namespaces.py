"""Transactions, leases, lists and watches of namespaces, in a simulated cluster."""

import random

import pytest
from pynori_core.base import CorruptError
from pynori_core.keyvalue import shard_of

from pynori import limits
from pynori.errors import InvalidArgument, KeyMissing, LeaseLost, LimitExceeded, PynoriError, VersionMismatch
from pynori.http.keyvalue.unary import entry_message
from pynori.keyvalue.commands import Condition, ListQuery, Transaction, Write
from pynori.keyvalue.parts import KeyItem, namespace_items_of
from pynori.keyvalue.types import ABSENT, HostOptions
from pynori.rpc.messages import ScanResponse
from pynori.rpc.schema import schema_of
from tests.keyvalue.simulation import Simulation
from tests.keyvalue.spaces import Space, stored_records
from tests.keyvalue.test_keys import export, restore, version


@pytest.fixture(params=[1, 5], ids=lambda nodes: f"{nodes} nodes")
def space(request) -> Space:
    return Space(Simulation(1, nodes=request.param))


def test_a_transaction_writes_all_or_nothing(space: Space) -> None:
    first = space.transact((b"a", b"1"), (b"b", b""), conditions=[Condition(b"a", ABSENT)])
    assert [version(result) for result in space.read(b"a", b"b")] == [version(first)] * 2
    for condition, error in [
        (Condition(b"a", ABSENT), VersionMismatch),
        (Condition(b"a", (first.term, first.index + 1)), VersionMismatch),
        (Condition(b"a", version(first), b"2"), VersionMismatch),
        (Condition(b"c", value=b""), KeyMissing),
        (Condition(b"c", must_exist=True), KeyMissing),
        (Condition(b"c", version(first)), KeyMissing),
    ]:
        with pytest.raises(error, match=f"the key {condition.key!r}"):
            space.transact((b"c", b"new"), deletes=[b"b"], conditions=[Condition(b"b", value=b""), condition])
    assert space.contents() == {b"a": b"1", b"b": b""}
    holding = [Condition(b"a", version(first), b"1"), Condition(b"b", must_exist=True), Condition(b"c", ABSENT)]
    assert space.transact((b"c", b"3"), deletes=[b"b", b"missing"], conditions=holding).number == 1
    assert space.contents() == {b"a": b"1", b"c": b"3"}


def test_namespaces_of_one_shard_and_its_hashed_keys_do_not_meet() -> None:
    cluster = Simulation(1, shards=1)
    keys, hashed_events = cluster.hosts[1].keys, []
    short, long = Space(cluster, b"a"), Space(cluster, b"a-")
    keys.watch(b"", hashed_events.extend, is_prefix=True)
    events = short.watch()
    cluster.call(keys.put, b"k", b"hashed")
    for space in (short, long):
        space.transact((b"k", space.name), once=b"the same")
    assert (short.contents(), long.contents()) == ({b"k": b"a"}, {b"k": b"a-"})
    with pytest.raises(LeaseLost):
        long.transact((b"k", b"", 0, short.grant(60_000)))
    Space(cluster, b"").acquire(1)
    Space(cluster, b"only-a-lease").grant(60_000)
    assert [name for name, _ in short.run("names").items] == [b"a", b"a-"]
    assert [name for name, _ in short.run("names", after=b"a", limit=1).items] == [b"a-"]
    assert long.transact(prefixes=[b""]).number == 1
    cluster.run(1)
    assert [event.value for event in events] == [b"a"]
    assert [event.key for event in hashed_events] == [key for key, _ in cluster.call(keys.scan, b"").items]


def test_an_idempotency_key_counts_for_the_same_keys_only(space: Space) -> None:
    events = space.watch()
    first = space.transact((b"a", b"1"), once=b"request")
    space.transact((b"a", b"2"))
    assert space.transact((b"a", b"1"), once=b"request") == first
    space.transact((b"b", b"1"), once=b"request")
    space.cluster.run(1)
    assert [(event.key, event.value) for event in events] == [(b"a", b"1"), (b"a", b"2"), (b"b", b"1")]


def test_a_repetition_may_list_its_keys_in_another_order(space: Space) -> None:
    first = space.transact((b"m", b"1"), (b"n", b"1"), once=b"payout", deletes=[b"x", b"y"], prefixes=[b"p", b"q"])
    again = space.transact((b"n", b"1"), (b"m", b"1"), once=b"payout", deletes=[b"y", b"x"], prefixes=[b"q", b"p"])
    with pytest.raises(InvalidArgument, match="other values"):
        space.transact((b"n", b"2"), (b"m", b"1"), once=b"payout", deletes=[b"y", b"x"], prefixes=[b"q", b"p"])
    assert again == first and space.contents() == {b"m": b"1", b"n": b"1"}
    assert space.transact(once=b"payout", deletes=[b"m", b"n", b"x", b"y"], prefixes=[b"p", b"q"]).number == 2
    swapped = space.transact((b"x", b""), (b"y", b""), once=b"payout", deletes=[b"m", b"n"], prefixes=[b"p", b"q"])
    assert swapped.index > first.index


def test_a_key_that_is_put_again_before_the_sweep_is_reported_as_expired_first() -> None:
    space = Space(Simulation(1, nodes=1))
    events = space.watch()
    space.transact((b"a", b"1", 1))
    space.cluster.run(0.002)
    space.transact((b"a", b"2"), conditions=[Condition(b"a", ABSENT)])
    space.cluster.run(2)
    assert [(event.value, event.is_expired) for event in events] == [(b"1", False), (None, True), (b"2", False)]


@pytest.mark.parametrize(
    ("puts", "parts", "cause"),
    [
        ([(b"a", b""), (b"a", b"")], {}, "each key once"),
        ([(b"a", b"")], {"deletes": [b"a"]}, "each key once"),
        ([(b"a", b"", 5, 7)], {}, "a TTL or a lease"),
        ([(b"a", b"", 2**63)], {}, "a TTL must be"),
        ([(b"a", b"", 0, 2**63)], {}, "the id of a lease"),
        ([(b"", b"")], {}, "at least one byte"),
        ([(b"%d" % number, b"") for number in range(1_001)], {}, "at most 1000 conditions and 1000 writes"),
        ([], {"conditions": [Condition(b"a")]}, "requires nothing"),
        ([], {"prefixes": [bytes(1_025)]}, "got 1025"),
        ([(b"a", b"")], {"prefixes": [b"a"], "is_partial": True}, "can be partial"),
        ([], {"once": bytes(257)}, "an idempotency key"),
    ],
)
def test_a_bad_transaction_is_refused_with_its_cause(puts: list, parts: dict, cause: str) -> None:
    space = Space(Simulation(1, nodes=1))
    with pytest.raises((InvalidArgument, LimitExceeded), match=cause):
        space.transact(*puts, **parts)
    assert not stored_records(space.cluster)


def test_a_prefix_is_replaced_at_once_and_watches_get_each_key(space: Space) -> None:
    before = space.transact((b"p/1", b""), (b"p/2", b"", 60_000), (b"p/\xff", b""), (b"q", b""))
    after = space.transact((b"p/2", b"new"), prefixes=[b"p/", b"p/1"])
    assert after.number == 2 and space.contents() == {b"p/2": b"new", b"q": b""}
    events = space.watch(b"p/", after_index=before.index)
    assert {event.key: event.value for event in events} == {b"p/1": None, b"p/\xff": None, b"p/2": b"new"}
    assert [event.index for event in events] == [after.index] * 3


@pytest.mark.parametrize(("limit", "value"), [("KV_DELETIONS_MAX", 10), ("KV_DELETIONS_SIZE_BYTES_MAX", 100)])
def test_a_prefix_above_the_limit_is_refused_or_deleted_in_steps(monkeypatch, limit: str, value: int) -> None:
    monkeypatch.setattr(limits, limit, value)
    space = Space(Simulation(1))
    space.transact(*[(b"p/%02d" % number, bytes(10)) for number in range(25)], (b"q", b""))
    with pytest.raises(LimitExceeded, match="outside a transaction"):
        space.transact((b"r", b""), prefixes=[b"p/"])
    assert len(space.contents()) == 26
    steps = [space.transact(prefixes=[b"p/"], is_partial=True)]
    while steps[-1].key:
        steps.append(space.transact(prefixes=[b"p/"], is_partial=True, start_after=steps[-1].key))
    assert [step.number for step in steps] == [10, 10, 5] and space.contents() == {b"q": b""}


def test_the_keys_of_a_lease_are_renewed_and_expire_together(space: Space) -> None:
    cluster, events = space.cluster, space.watch()
    lease = space.grant(2_000)
    space.transact(*[(key, b"v", 0, lease) for key in (b"a", b"b", b"taken out", b"deleted")])
    space.transact((b"taken out", b"v"), deletes=[b"deleted"])
    for _ in range(3):
        cluster.run(1.5)
        assert space.run("renew_lease", space.name, lease).number == 2_000
    cluster.run(1.95)
    assert all(0 < result.ttl_ms <= 50 for result in space.read(b"a", b"b"))
    cluster.run(0.051)
    assert space.contents() == {b"taken out": b"v"}
    for call in (lambda: space.run("renew_lease", space.name, lease), lambda: space.transact((b"c", b"", 0, lease))):
        with pytest.raises(LeaseLost):
            call()
    cluster.run(2)
    expired = [event for event in events if event.is_expired]
    assert [event.key for event in expired] == [b"a", b"b"] and expired[0].index == expired[1].index
    assert stored_records(cluster) == {b"nshop\0ktaken out"}


@pytest.mark.parametrize("is_revoked", [True, False])
def test_a_lease_with_more_keys_than_one_entry_deletes_still_ends_at_once(monkeypatch, is_revoked: bool) -> None:
    monkeypatch.setattr(limits, "KV_DELETIONS_MAX", 10)
    space = Space(Simulation(1))
    events, lease = space.watch(), space.grant(1_000)
    space.transact(*[(b"%02d" % number, b"", 0, lease) for number in range(35)])
    if is_revoked:
        space.run("revoke_lease", space.name, lease)
    else:
        space.cluster.run(1.001)
    assert space.contents() == {}
    space.transact((b"34", b"kept"))
    space.cluster.run(3)
    assert sorted(event.key for event in events if event.value is None) == [b"%02d" % number for number in range(35)]
    assert stored_records(space.cluster) == {b"nshop\0k34"}


def test_a_list_waits_for_the_deletion_of_many_expired_keys_instead_of_passing_over_them() -> None:
    cluster = Simulation(1, nodes=1, shards=1)
    space, lease = Space(cluster), Space(cluster).grant(60_000)
    for start in range(0, 21_000, 1_000):
        space.transact(*[(b"a%05d" % number, b"", 0, lease) for number in range(start, start + 1_000)])
    space.transact((b"b", b""))
    parts = export(cluster, 0, 0)
    assert namespace_items_of(parts[1]) == [] and sum(map(len, map(namespace_items_of, parts))) == 21_002
    revoked = space.run("revoke_lease", space.name, lease)
    stale = space.run("encode_page", ListQuery(space.name, b"", None, 1, False), timeout_ms=0, stale=True)
    assert stale.entries and cluster.hosts[1].status()[0].applied == revoked.index
    page = space.run("encode_page", ListQuery(space.name, b"", None, 1, False), timeout_ms=0, stale=False)
    assert [entry.key for entry in schema_of(ScanResponse).decode(page.entries).entries] == [b"b"]
    assert cluster.hosts[1].status()[0].applied == revoked.index + 1


def test_a_page_without_values_ends_when_it_has_read_too_much() -> None:
    space = Space(Simulation(1, nodes=1))
    for number in range(70):
        space.transact((b"%02d" % number, bytes(1 << 20)))
    encoded = space.run("encode_page", ListQuery(space.name, b"", None, 100, True), timeout_ms=0, stale=False)
    page = space.run("scan", space.name, b"", keys_only=True)
    counts = [len(page.items), len(schema_of(ScanResponse).decode(encoded.entries).entries)]
    assert page.more and encoded.more and all(63 <= count <= 65 for count in counts)


def test_the_keys_of_a_deleted_prefix_count_towards_the_size_of_the_log() -> None:
    space = Space(Simulation(1, nodes=1))
    space.transact(*[(bytes(1_000) + b"%d" % number, b"") for number in range(100)])
    before = space.cluster.hosts[1].counters()["log_bytes"]
    space.transact(prefixes=[b""])
    assert space.cluster.hosts[1].counters()["log_bytes"] - before > 100_000


def test_a_lease_outlasts_its_leader_and_a_replica_gets_it_by_a_snapshot() -> None:
    cluster = Simulation(1, shards=1, options=HostOptions(log_size_bytes=1_000, log_entries_min=4))
    space = Space(cluster)
    space.transact((b"first", b""))
    cluster.kill(3)
    lease = space.grant(20_000)
    space.transact((b"leased", b"v", 0, lease))
    for _ in range(50):
        space.transact((b"first", bytes(100)))
    cluster.run(2)
    cluster.start(3)
    cluster.run(2)
    cluster.kill(1)
    assert cluster.call(cluster.hosts[2].transfer, 0, 3) is None
    assert cluster.hosts[3].counters()["snapshots_received"] and space.contents(b"l") == {b"leased": b"v"}
    cluster.run(20)
    assert not [name for name in cluster.disks[3].stores[3] if b"leased" in name]


def test_a_failed_read_leaves_no_half_of_a_transaction() -> None:
    cluster = Simulation(1, shards=1)
    space = Space(cluster)
    space.transact((b"a", b"old"), (b"b", b"old"))
    cluster.run(1)
    disk, get = cluster.disks[3], cluster.disks[3].get

    def damaged(store: int, key: bytes):
        if key.endswith(b"kb"):
            raise CorruptError("block 7 of run 3")
        return get(store, key)

    disk.get = damaged
    transaction = Transaction(space.name, b"", puts=[Write(b"c", b"new"), Write(b"b", b"new")], deletes=[b"a"])
    assert cluster.call(cluster.hosts[1].namespaces.transact, transaction).number == 1
    cluster.run(1)
    assert {name[-1:] for name in disk.stores[2] if name.startswith(b"n")} == {b"a", b"b"}
    disk.get = get
    cluster.run(3)
    assert disk.stores[2] == cluster.disks[1].stores[2]


def test_a_restore_brings_back_keys_and_leases_and_drops_the_later_ones(space: Space) -> None:
    cluster, shard = space.cluster, shard_of(space.name, 8)
    lease, ended = space.grant(20_000), space.grant(1)
    space.transact((b"leased", b"1", 0, lease), (b"timed", b"2", 10_000), (b"large", bytes(300_000)), (b"plain", b""))
    parts = export(cluster, 0, shard)
    items = [item for part in parts for item in namespace_items_of(part)]
    assert len(parts) == 2 and {item.lease for item in items} == {0, lease} and ended != lease
    assert [item.key for item in items if isinstance(item, KeyItem)] == [b"large", b"leased", b"plain", b"timed"]
    later = space.transact((b"later", b""), deletes=[b"plain"])
    assert "the namespace b'shop' belongs to shard" in str(restore(cluster, 1, (shard + 1) % 8, parts))
    assert restore(cluster, 1, shard, parts) is None
    assert list(space.contents()) == [b"large", b"leased", b"plain", b"timed"]
    (plain,) = space.read(b"plain")
    assert plain.index > later.index
    space.transact(deletes=[b"plain", b"large"], conditions=[Condition(b"plain", version(plain))])
    cluster.run(15)
    space.run("renew_lease", space.name, lease)
    cluster.run(15)
    assert space.contents() == {b"leased": b"1"}
    cluster.run(7)
    assert not stored_records(cluster)


@pytest.mark.parametrize("seed", range(4))
def test_an_encoded_page_equals_the_scan(seed: int) -> None:
    """The keys are plain, restored, leased, expiring or expired. Time stands still during a stale read."""
    chance, cluster = random.Random(seed), Simulation(seed, nodes=1, shards=1)
    space = Space(cluster)
    for number in range(150):
        life = chance.choice([(0, 0), (0, 0), (5, 0), (10**9, 0), (0, space.grant(chance.choice((30, 10**6))))])
        key = b"%d" % chance.randrange(300) + bytes(chance.choice((0, 0, 200)))
        space.transact((key, bytes(chance.choice((0, 1, 127, 128, 20_000))), *life))
        if number == 70:
            assert restore(cluster, 0, 0, export(cluster, 0, 0)) is None
    cluster.run(0.04)
    for _ in range(40):
        prefix, after = chance.choice((b"", b"1", b"27", b"x")), chance.choice((None, b"15", b"3"))
        count, keys_only = chance.choice((1, 7, 1_000)), chance.random() < 0.3
        encoded = space.run(
            "encode_page", ListQuery(space.name, prefix, after, count, keys_only), timeout_ms=0, stale=True
        )
        page = space.run("scan", space.name, prefix, after=after, limit=1_000, stale=True, keys_only=keys_only)
        entries = [entry_message(*item) for item in page.items[:count]]
        assert encoded == (page.resume, schema_of(ScanResponse).encode(ScanResponse(entries)), len(page.items) > count)


@pytest.mark.parametrize("seed", range(6))
def test_a_copy_that_follows_a_watch_equals_the_namespace(seed: int) -> None:
    """Random transactions, leases and locks run while nodes restart. In the end, no record is left behind."""
    chance, cluster = random.Random(seed), Simulation(seed, nodes=4, shards=2)
    space, leases = Space(cluster), [1]
    keys = [b"a/1", b"a/2", b"b/1", b"b/2", b"lock"]
    start = space.transact((b"a/1", b""))
    actions = [
        lambda: space.transact(*[(key, b"%d" % seed, chance.choice((0, 300))) for key in chance.sample(keys, 2)]),
        lambda: space.transact((chance.choice(keys), b"leased", 0, chance.choice(leases[-2:]))),
        lambda: space.transact(deletes=[chance.choice(keys)], prefixes=[chance.choice((b"a", b"b/", b"l"))]),
        lambda: leases.append(space.grant(chance.choice((200, 2_000)))),
        lambda: space.run(chance.choice(("renew_lease", "revoke_lease")), space.name, chance.choice(leases[-2:])),
        lambda: space.acquire(chance.randint(1, 4), ttl_ms=chance.choice((200, 2_000))),
        lambda: space.release(chance.randint(1, 4)),
        lambda: cluster.run(0.2),
    ]
    for step in range(300):
        try:
            chance.choice(actions)()
        except PynoriError as error:
            assert error.code in ("lease_lost", "lock_lost")
        if step % 70 == 0:
            cluster.kill(node_id := chance.randint(1, 4))
            cluster.start(node_id)
    cluster.run(5)
    contents = space.contents()
    copy = {b"a/1": b""} | {event.key: event.value for event in space.watch(after_index=start.index)}
    assert {key: value for key, value in copy.items() if value is not None} == contents
    space.transact(prefixes=[b""])
    cluster.run(2)
    assert not stored_records(cluster)
