"""The native short cut for appends gives the bytes that the long way gives, or leaves the entries to it."""

import random
import struct

import msgspec
import pytest

from pynori.documents.series import commands
from pynori.documents.series.times import TIME_MAX, UNIX_EPOCH, time_text
from pynori.errors import InvalidArgument
from pynori.http.batch.series_commands import BulkEntries, InsertSeries, SeriesOperation

NUMBERS = [
    "0",
    "-0.0",
    "1e400",
    "1E-400",
    "9007199254740993",
    "0.30000000000000004",
    '"Infinity"',
    '"1"',
    "null",
    "true",
]


def payload(form: str, json: str) -> bytes | str:
    """The bytes of the command, or why it is refused."""
    appends = msgspec.Raw(json)
    try:
        if form == "objects":
            return SeriesOperation("a", appends).command("d").payload
        entries = BulkEntries("a", None if form == "ticks" else "UnixTimeInMs", appends)
        return InsertSeries("d", time_series=entries).extension().payload
    except InvalidArgument as error:
        return str(error)


def random_entry(dice: random.Random, form: str) -> str:
    time = dice.choice([0, TIME_MAX, *dice.sample(range(TIME_MAX), 8)])
    kinds = [dice.choice(NUMBERS), repr(struct.unpack("d", dice.randbytes(8))[0]), f"{dice.gauss(0, 99):.{time % 20}f}"]
    values = dice.choices(kinds, k=dice.choice([0, 1, 1, 1, 1, 2, 3, 32, 33]))
    tags = dice.choice([[], [], ["null"], ['""'], ['"\\u00e9\\n"'], [f'"{"x" * dice.choice([255, 256])}"']])
    if form == "objects":
        text = time_text(time)[: dice.choice([19, 27, 28, 28])]
        return f'{{"Timestamp":"{text}","Values":[{",".join(values)}]' + "".join(f',"Tag":{t}' for t in tags) + "}"
    number = time * 10_000 + 9_999 if form == "ticks" else time - UNIX_EPOCH
    return f"[{','.join([str(number), str(len(values)), *values, *tags])}]"


@pytest.mark.parametrize("form", ["objects", "ticks", "unix"])
def test_both_ways_agree(monkeypatch, form: str) -> None:
    """On random entries, half of them with one character changed."""
    dice, pack, packed = random.Random(1), commands.pack_sent_entries, []
    monkeypatch.setattr(commands, "pack_sent_entries", lambda *given: packed.append(pack(*given)) or packed[-1])
    for _ in range(3_000):
        json = f"[{','.join(random_entry(dice, form) for _ in range(dice.choice([1, 1, 2])))}]"
        if dice.random() < 0.5:
            at = dice.randrange(min(len(json), 60))
            json = json[:at] + dice.choice("123456789:Z. ") + json[at + 1 :]
        monkeypatch.setattr(commands, "SENT_SIZE_BYTES_MIN", 10**9)
        expected = payload(form, json)
        monkeypatch.setattr(commands, "SENT_SIZE_BYTES_MIN", 0)
        assert payload(form, json) == expected, json
    assert sum(each is not None for each in packed) > 400
