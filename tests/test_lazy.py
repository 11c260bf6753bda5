"""Classes and regular expressions that compile on first use behave like ordinary ones, whichever use comes first."""

import copy
import dataclasses
import re
from collections.abc import Callable
from typing import Any

import pytest

from pynori.lazy import frozen, regex


def outcome(decorator: Callable[[type], Any], use: Callable[[Any], object]) -> object:
    @decorator
    class Point:
        x: int
        tags: tuple[str, ...] = dataclasses.field(default_factory=tuple)
        position: int = dataclasses.field(default=0, compare=False, repr=False)

        def __post_init__(self) -> None:
            if self.x < 0:
                raise ValueError(self.x)

    try:
        return use(Point), use(Point)
    except (TypeError, ValueError, AttributeError) as error:
        return type(error)


@pytest.mark.parametrize(
    "use",
    [
        lambda kind: repr(kind(1, position=4)),
        lambda kind: (kind(1) == kind(1, position=2), kind(1) == kind(2), kind(1) == (1, ())),
        lambda kind: len({kind(1), kind(1, position=2), kind(2)}),
        lambda kind: dataclasses.astuple(dataclasses.replace(copy.deepcopy(kind(1, ("a",))), x=2)),
        lambda kind: (kind.__match_args__, kind.__slots__),
        lambda kind: setattr(kind(1), "x", 2),
        lambda kind: delattr(kind(1), "x"),
        lambda kind: kind(-1),
        lambda kind: kind(),
    ],
)
def test_a_frozen_class_is_a_dataclass(use: Callable[[Any], object]) -> None:
    assert outcome(frozen, use) == outcome(dataclasses.dataclass(frozen=True, slots=True), use)


def test_a_frozen_class_keeps_its_own_methods() -> None:
    @frozen
    class Name:
        text: str

        def __eq__(self, other: object) -> bool:
            return isinstance(other, Name) and self.text.lower() == other.text.lower()

        def __hash__(self) -> int:
            return hash(self.text.lower())

    assert len({Name("a"), Name("A")}) == 1


def test_a_regex_is_compiled_on_first_use() -> None:
    wrong = regex("(")
    with pytest.raises(re.error):
        wrong.match("")
    assert regex("a+", re.IGNORECASE).findall("aA b a") == ["aA", "a"]
