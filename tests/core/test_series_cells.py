"""The engine's functions on the columns of a time series: the text of doubles, and arguments that do not fit."""

import math
import random
import struct
from array import array
from decimal import Decimal

import pytest
from pynori_core.series import Folder, map_tags, order_cells, scale_cells, select_cells, select_tags, write_entries


def rounded_text(value: float) -> str:
    """Return the first rounding to 15, 16 or 17 digits that reads back as the value, without an exponent."""
    scientific = next(text for text in (f"{value:.{places}e}" for places in (14, 15, 16)) if float(text) == value)
    text = f"{Decimal(scientific).normalize():f}"
    return text if "." in text else text + ".0"


def test_doubles_have_the_fewest_digits_that_read_back() -> None:
    dice = random.Random(1)
    edges = [10.0**power for power in range(-4, 17)] + [2.0**power for power in range(-16, 56)]
    values = [0.0, -0.0, 1e-5, *edges]
    values += [math.nextafter(edge, toward) for edge in edges for toward in (0, math.inf)]
    for _ in range(10_000):
        value = dice.choice([-1, 1]) * 10 ** dice.uniform(-5, 16.5)
        tie = dice.randrange(2**44, 2**50) + dice.randrange(32) / 32  # its last digit is a 5
        values += [value, float(f"{value:.{dice.randrange(16)}e}"), tie]
    for value in values:
        written = write_entries(array("q", [0]), [array("d", [value])], [None], False, None)
        assert written.partition(b"[")[2].partition(b"]")[0].decode() == rounded_text(value), value.hex()


def test_any_double_reads_back() -> None:
    dice = random.Random(2)
    for value in filter(math.isfinite, struct.unpack("2000d", dice.randbytes(16_000))):
        written = write_entries(array("q", [0]), [array("d", [value])], [None], False, None)
        assert float(written.partition(b"[")[2].partition(b"]")[0]) == value


def test_columns_of_the_wrong_length_or_type_are_refused() -> None:
    times = array("q", [1, 2])
    values = array("d", [1, 2])
    short = array("d", [1])
    calls = [
        lambda: order_cells(values, short),
        lambda: order_cells(values, b"0123456789abcdef"),
        lambda: select_cells(values, b"\1"),
        lambda: scale_cells(times, 2),
        lambda: write_entries(times, [short], [None, None], False, None),
        lambda: write_entries(times, [values], [None], False, None),
        lambda: write_entries(values, [values], [None, None], False, None),
        lambda: write_entries(times, [values], [None, 1], False, None),
        lambda: Folder(None, 0, False).add(times, [short], None, False, None),
        lambda: Folder(None, 0, False).add(times, [values], [b"1"], False, None),
    ]
    for call in calls:
        with pytest.raises((ValueError, TypeError)):
            call()


def test_a_function_is_called_once_for_each_distinct_tag() -> None:
    asked = []

    def describe(tag: str | None) -> str | None:
        asked.append(tag)
        return tag and tag.upper()

    assert map_tags(["b", None, "a", "b", None, ""], describe) == ["B", None, "A", "B", None, ""]
    assert asked == ["b", None, "a", ""]


def test_a_mask_selects_tags_and_must_have_their_number() -> None:
    assert select_tags(["a", None, "c"], b"\0\1\1") == [None, "c"]
    with pytest.raises(ValueError, match="one item for each of 3 entries"):
        select_tags(["a", None, "c"], b"\1")
