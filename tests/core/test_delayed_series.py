"""A delayed link never takes entries of a time series from its receiver."""

import random
from contextlib import closing

import pytest
from pynori_core.documents import DocumentSnapshot, outgoing

from tests.core.carrying import append, values_of
from tests.core.instance import Instance


def times(instance: Instance) -> set[int]:
    chunks = values_of(DocumentSnapshot(instance.store))["SEGMENT d"]["s"]
    return {time for chunk in chunks for time in chunk[: len(chunk) // 2]}


@pytest.mark.parametrize("seed", range(6))
def test_a_split_segment_keeps_its_second_half(seed: int) -> None:
    """Late entries split segments and appends keep the last one young. The replica's own replica loses nothing."""
    dice = random.Random(seed)
    with closing(Instance("A")) as source, closing(Instance("B")) as replica, closing(Instance("C")) as behind:
        source.put("d")
        source.run(append("d", "s", *range(0, 10_000, 10)))
        replica.pull(source)
        position, had, etags = source.store.last_etag, times(replica), []
        for step in range(12):
            source.run(append("d", "s", *sorted(dice.sample(range(10_000), dice.choice((50, 700, 3_000))))))
            source.run(append("d", "s", 20_000 + step))
            etags.append(source.store.last_etag - 2)
            sent = outgoing(source.store, position, replica.vector, dice.choice((1, 1_000)), 1 << 20, until_ticks=1,
                            until_etag=etags[max(0, step - seed % 3)])  # fmt: skip
            replica.apply(sent.frame)
            position = sent.last_etag
            behind.apply(replica.outgoing(0, "").frame)
            assert had <= times(replica) == times(behind) and 20_000 + step not in times(replica)
            had = times(replica)
        replica.pull(source)
        behind.pull(replica)
        assert len(had) > 1_000 or seed % 3
        assert times(behind) == times(replica) == times(source)
