"""No member applies a request id a second time, even after its receipt is dropped."""

from contextlib import closing

import pytest
from pynori_core.documents import Batch

from pynori.documents import receipts
from pynori.errors import InvalidArgument
from pynori.limits import MIB


def name_of(number):
    return (receipts.SHARED_NUMBER_MIN + number).to_bytes(8, "big") + bytes(16)


def save(node, number, size_bytes=0):
    batch = Batch()
    batch.put("things/1", b"{}")
    receipts.Receipt(name_of(number), 0, outline=bytes(size_bytes)).add(batch)
    return node.database.submit(batch)


def test_an_id_whose_receipt_is_dropped_is_refused_by_every_member(run):
    async def steps(group):
        await save(group[0], 1)
        await group[1].database.submit(receipts.voiding(name_of(2)))
        for number in range(10, 45):
            await save(group[0], number, MIB)
        for position in range(3):
            node = group[position]
            for number in (1, 2):
                with pytest.raises(InvalidArgument):
                    await save(node, number)
                with closing(node.database.snapshot()) as snapshot:
                    assert receipts.find(snapshot, name_of(number)) is None
                    assert receipts.has_expired(snapshot, name_of(number))
            await save(node, 100 + position)

    run(steps)
