"""The reader and the native code against cut and changed bytes, and the short cut against the general way."""

import io
import math
import random
from array import array
from contextlib import suppress

import pytest

from pynori.documents.series.reads import Chunk
from pynori.dumps.elements import Malformed
from pynori.dumps.reader import check_dump
from pynori.dumps.segments import entries_of, read_segment, segments_of
from pynori.errors import InvalidArgument
from pynori.runtime.files.zstd import zstd
from tests.dumps.every_kind import random_entries
from tests.dumps.remote import document, dump_of


def changed(data: bytes, dice: random.Random, choices: bytes = bytes(range(256))) -> bytes:
    place = dice.randrange(len(data))
    return data[:place] + bytes([dice.choice(choices)]) + data[place + 1 :]


@pytest.mark.parametrize("seed", range(4))
def test_segments(seed: int) -> None:
    """Entries come back bit for bit, a tag without a form is reported, and a changed segment is read or refused."""
    dice, width, lost = random.Random(seed), [1, 2, 7, 32][seed], []
    entries = [*random_entries(dice, 300, range(1, width + 1)), (2**45, [-math.inf], "\x01")]
    times, rows, tags = zip(*entries, strict=True)
    columns = [array("d", [row[at] if at < len(row) else math.nan for row in rows]) for at in range(width)]
    segments = list(segments_of(Chunk(times, columns, list(tags), False), lost.append))
    packed = b"".join(read_segment(data, time).packed for time, data in segments)
    found = [(each.time, list(each.values), each.tag) for each in entries_of(packed)]
    assert found == [*entries[:-1], (2**45, [-math.inf], None)] and lost == ["\x01"]
    for time, data in dice.choices(segments, k=500):
        assert len(data) <= 2_048
        with suppress(Malformed, InvalidArgument):
            read_segment(changed(data, dice), time)
        with pytest.raises(Malformed):
            read_segment(data[: dice.randrange(len(data))], time)


def test_every_cut_is_noticed(filled, monkeypatch: pytest.MonkeyPatch) -> None:
    """Wherever the pieces end in which the file is read."""
    dump, dice = zstd.decompress(filled.export(Collections=["People"])), random.Random(1)
    counts = check_dump(io.BytesIO(dump))
    for size in [*range(1, 40), *dice.sample(range(40, len(dump)), 100), len(dump) - 1]:
        monkeypatch.setattr("pynori.limits.DUMP_PIECE_SIZE_BYTES", dice.randrange(20, 300))
        assert check_dump(io.BytesIO(dump)) == counts
        with pytest.raises(InvalidArgument, match="truncated"):
            check_dump(io.BytesIO(dump[:size]))


def test_the_short_cut_stores_the_same(new) -> None:
    """An option that looks at each document turns it off. Both ways agree on files with a changed byte too."""
    short, general, dice = new(), new(), random.Random(2)
    inner = {"a": 1, "@metadata": document("inner")["@metadata"]}
    dump = dump_of(Docs=[
        document("ü/1", inner=inner), document("2") | {"behind": inner}, document("3", metadata=inner),
        document("4", text=',"@metadata":{}'), document("5", metadata={"@last-modified": "2020-01-01T01:00:00+02:00"}),
    ])  # fmt: skip
    for data in [dump, *(changed(dump, dice, b'"\\{}[],:0 ') for _ in range(30))]:
        statuses = {
            db.http.post(
                f"{db.url}/databases/{db.name}/smuggler/import", files={"importOptions": options, "file": data}
            ).status_code
            for db, options in ((short, "{}"), (general, '{"IncludeExpired":false}'))
        }
        assert statuses in ({200}, {400}), data
        found = short.documents(), general.documents()
        for each in (*found[0].values(), *found[1].values()):
            each["@metadata"]["@last-modified"] = min(each["@metadata"]["@last-modified"], "2021")
        assert found[0] == found[1], data
