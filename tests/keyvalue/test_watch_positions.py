"""Watches of quiet keys outlast the truncation of their logs, and reads leave unused shards alone."""

import pytest
from pynori_core.keyvalue import shard_of

from pynori.errors import HistoryGone, NoLeader
from pynori.keyvalue.tokens import Tokens
from pynori.keyvalue.types import HostOptions, Placement, Put
from tests.keyvalue.simulation import Simulation
from tests.keyvalue.spaces import Space


def short_logs(nodes: int = 3) -> Simulation:
    return Simulation(1, nodes=nodes, shards=1, factor=2, options=HostOptions(log_size_bytes=1_000, log_entries_min=4))


def truncate(cluster: Simulation) -> None:
    cluster.call(cluster.hosts[1].keys.put_many, [Put(b"busy/%d" % number, bytes(100)) for number in range(100)])
    cluster.run(2)
    assert cluster.hosts[1].engine.group(0).before > 50


def watched(cluster: Simulation, key: bytes, **start) -> list:
    """Begin a watch, put its key, and return the values that it has got, or its error."""
    deliveries = []
    cluster.hosts[2].keys.watch(key, deliveries.append, **start)
    cluster.run(1)
    cluster.call(cluster.hosts[1].keys.put, key, b"next")
    cluster.run(1)
    if isinstance(deliveries[-1], Exception):
        return [type(deliveries[-1])]
    return [event.value for events in deliveries for event in events]


def test_a_version_that_is_still_current_starts_a_watch() -> None:
    cluster = short_logs()
    keys = cluster.hosts[1].keys
    quiet, changed, deleted = (cluster.call(keys.put, key, b"1") for key in (b"quiet", b"changed", b"deleted"))
    cluster.call(keys.put, b"changed", b"2")
    cluster.call(keys.delete, b"deleted")
    cluster.call(keys.put, b"deleted/longer", b"")
    truncate(cluster)
    assert watched(cluster, b"quiet", after_index=quiet.index) == [b"next"]
    assert watched(cluster, b"changed", after_index=changed.index) == [HistoryGone]
    assert watched(cluster, b"deleted", after_index=deleted.index + 9) == [HistoryGone]


def test_a_version_of_another_history_starts_no_watch() -> None:
    cluster = short_logs()
    cluster.call(cluster.hosts[1].raise_term, 0, 10_000)
    first, second, third = (cluster.call(cluster.hosts[1].keys.put, key, b"1") for key in (b"a", b"b", b"e"))
    assert watched(cluster, b"c", after_index=first.index, after_term=first.term) == [b"next"]
    assert watched(cluster, b"d", after_index=0, after_term=1) == [b"next"]
    assert watched(cluster, b"c", after_index=first.index, after_term=1) == [HistoryGone]
    truncate(cluster)
    assert watched(cluster, b"a", after_index=second.index, after_term=1) == [HistoryGone]
    assert watched(cluster, b"b", after_index=second.index + 5, after_term=second.term) == [HistoryGone]
    assert watched(cluster, b"e", after_index=third.index, after_term=third.term) == [b"next"]


def test_a_version_of_another_history_is_refused_at_once_wherever_the_logs_begin() -> None:
    cluster = Simulation(1, nodes=3, shards=1, factor=3, options=HostOptions(log_size_bytes=1_000, log_entries_min=4))
    cluster.call(cluster.hosts[1].raise_term, 0, 10_000)
    cluster.call(cluster.hosts[1].keys.put, b"a", b"1")
    truncate(cluster)
    for number in range(30):
        last = cluster.call(cluster.hosts[1].keys.put, b"b", bytes(100))
        cluster.run(0.1 * (number % 3))
        for host in cluster.hosts.values():
            before = host.engine.group(0).before
            for index in {before - 1, before, min(before + 1, last.index)}:
                deliveries = []
                host.keys.watch(b"a", deliveries.append, after_index=index, after_term=1)
                cluster.run(0.05)
                assert list(map(type, deliveries)) == [HistoryGone]


def test_a_token_is_refused_once_one_of_its_shards_was_founded_again() -> None:
    tokens = Tokens()
    tokens.identify("cluster")
    of_all, of_revived, of_other = (tokens.encode_for(shards, {2: 7}) for shards in (range(8), range(2, 3), range(1)))
    tokens.identify("cluster", histories={2: 10_001})
    for token in (of_all, of_revived):
        with pytest.raises(HistoryGone, match="lost its majority"):
            tokens.decode(token, range(2, 3), 8)
    assert tokens.decode(of_other, range(1), 8) == {0: 0}
    assert tokens.decode(tokens.encode_for(range(8), {2: 9}), range(2, 3), 8) == {2: 9}


@pytest.mark.parametrize("key", [b"quiet", b"qui"], ids=["present", "missing"])
def test_a_read_gives_a_token(key: bytes) -> None:
    cluster = short_logs()
    cluster.call(cluster.hosts[1].keys.put, b"quiet", b"1")
    truncate(cluster)
    page = cluster.call(cluster.hosts[3].keys.get_with_token, key)
    assert [found for found, _ in page.items] == [b"quiet"] * (key == b"quiet")
    cluster.call(cluster.hosts[1].keys.put, key, b"between")
    assert watched(cluster, key, resume=page.resume) == [b"between", b"next"]


def test_the_token_of_an_idle_watch_follows_the_log() -> None:
    cluster = short_logs()
    watch = cluster.hosts[1].keys.watch(b"config/", lambda events: None, is_prefix=True)
    cluster.run(1)
    first = watch.token()
    truncate(cluster)
    assert watched(cluster, b"config/a", is_prefix=True, resume=watch.token()) == [b"next"]
    assert watched(cluster, b"config/a", is_prefix=True, resume=first) == [HistoryGone]


def test_a_node_that_has_missed_part_of_the_log_keeps_the_watches_that_have_missed_nothing() -> None:
    cluster, quiet, changed = short_logs(), [], []
    for key, deliveries in ((b"quiet", quiet), (b"busy/1", changed)):
        cluster.call(cluster.hosts[1].keys.put, key, b"1")
        cluster.hosts[3].keys.watch(key, deliveries.append)
    cluster.run(1)
    cluster.freeze(3)
    truncate(cluster)
    cluster.thaw(3)
    cluster.run(2)
    cluster.call(cluster.hosts[1].keys.put, b"quiet", b"2")
    cluster.run(1)
    assert [event.value for events in quiet for event in events] == [b"2"] and isinstance(changed[-1], HistoryGone)


class Lazy:
    """A cluster of 1,024 shards that are founded by their first write. A node hears of that when it is told."""

    def __init__(self) -> None:
        self.cluster = cluster = Simulation(1, nodes=4, shards=1_024)
        self._planned = cluster.placement.founders
        self.founders = [()] * 1_024
        self.failure = None
        self._publish()
        for node_id in list(cluster.hosts):
            cluster.kill(node_id)
            host = cluster.start(node_id)
            host.identify("cluster")
            host.on_unfounded = self._found
            host.catch_up_with(lambda then, node_id=node_id: cluster.later(0.002, lambda: self._answer(node_id, then)))

    def _publish(self) -> None:
        self.cluster.placement = Placement(tuple(self.founders), tuple(self.founders), self.cluster.placement.nodes)

    def _found(self, shard: int) -> None:
        self.founders[shard] = self._planned[shard]
        self._publish()
        for node_id in (1, 2, 3):
            self.cluster.later(0.001, lambda node_id=node_id: self.tell(node_id))

    def tell(self, node_id: int) -> None:
        self.cluster.hosts[node_id].place(self.cluster.placement)

    def _answer(self, node_id: int, then) -> None:
        if self.failure is None:
            self.tell(node_id)
        then(self.failure)

    def opened(self) -> set[int]:
        return {group.shard for host in self.cluster.hosts.values() for group in host.engine.groups if group}


def test_reads_open_no_shard_and_tokens_list_the_used_ones() -> None:
    lazy = Lazy()
    cluster, keys, space = lazy.cluster, lazy.cluster.hosts[1].keys, Space(lazy.cluster)
    assert not cluster.call(keys.get, b"a").found and not cluster.call(keys.get, b"a", stale=True).found
    assert not cluster.call(keys.scan, b"").items and not cluster.call(keys.get_with_token, b"a").items
    assert space.contents() == {} and not space.read(b"a")[0].found and space.watch() == []
    assert cluster.call(keys.watch, b"", is_prefix=True) == [] and lazy.opened() == set()
    cluster.call(keys.put_many, [Put(key, b"") for key in (b"a", b"b", b"c")])
    page = cluster.call(keys.scan, b"")
    assert len(page.items) == 3 and len(page.resume) < 40
    assert lazy.opened() == {shard_of(key, 1_024) for key in (b"a", b"b", b"c")}


def test_a_node_that_has_not_heard_of_a_shard_still_reads_its_keys() -> None:
    lazy = Lazy()
    cluster, late = lazy.cluster, lazy.cluster.hosts[4]
    cluster.call(cluster.hosts[1].keys.put, b"a", b"1")
    assert cluster.call(late.keys.get, b"a").value == b"1"
    cluster.call(cluster.hosts[1].keys.put, b"b", b"2")
    assert len(cluster.call(late.keys.scan, b"").items) == 2
    Space(cluster).transact((b"k", b"3"))
    lazy.failure = NoLeader("the cluster has no leader")
    assert cluster.call(late.namespaces.read, b"shop", [b"k"], timeout_ms=500) is lazy.failure
    assert cluster.call(late.keys.get, b"a").value == b"1"
    cluster.later(1, lambda: setattr(lazy, "failure", None))
    assert cluster.call(late.namespaces.read, b"shop", [b"k"]).results[0].value == b"3"


def test_watches_follow_shards_from_their_founding() -> None:
    lazy = Lazy()
    cluster, late = lazy.cluster, lazy.cluster.hosts[4].keys
    token = cluster.call(late.scan, b"").resume
    of_prefix, of_key, resumed = [], [], []
    watch = late.watch(b"k", of_prefix.extend, is_prefix=True)
    late.watch(b"k7", of_key.extend)
    cluster.run(1)
    written = [b"k%d" % number for number in range(20)]
    cluster.call(cluster.hosts[1].keys.put_many, [Put(key, b"") for key in written])
    lazy.tell(4)
    cluster.run(2)
    assert sorted(event.key for event in of_prefix) == sorted(written) and [event.key for event in of_key] == [b"k7"]
    watch.cancel()
    cluster.call(cluster.hosts[1].keys.put, b"k-later", b"")
    assert [event.key for event in cluster.call(_second_delivery, late, watch.token())] == [b"k-later"]
    late.watch(b"k", resumed.extend, is_prefix=True, resume=token)
    cluster.run(2)
    assert len(resumed) == 21


def _second_delivery(keys, token: bytes, done) -> None:
    keys.watch(b"k", lambda events: events and done(events), is_prefix=True, resume=token)
