"""Tests `unaccented()`, within which a search ignores accents."""

import random

import pytest

import pynori
from pynori.errors import InvalidQuery
from pynori.text.filters import fold

SEED = 1


def search(db: pynori.Database, text: str, condition: str = "unaccented(search(Name, '{}'))") -> set[str]:
    return {person["Name"] for person in db.query(f"from People where {condition.format(text)}")}


def test_words_and_prefixes_agree_with_plain_python() -> None:
    chance = random.Random(SEED)
    letters = [*"eéèsßzłlжё", "e\u0301"]
    words = ["".join(chance.choices(letters, k=chance.randint(1, 4))) for _ in range(600)]
    with pynori.open("mem://") as db:
        db.collection("People").put_many([{"Name": name} for name in [*words, 1, None, "2024-01-01", "01:00:00"]])
        for typed in [*words[:60], *map(fold, words[60:120])]:
            assert search(db, typed) == {word for word in words if fold(word) == fold(typed)}
            assert search(db, f"{typed}*") == {word for word in words if fold(word).startswith(fold(typed))}


def test_phrases_capitals_and_other_conditions() -> None:
    names = ["José Álvarez", "Alvarez, Jose", "İzmir", "ệ" * 200]
    with pynori.open("mem://") as db:
        db.collection("People").put_many([{"Name": name} for name in names])
        assert search(db, '"jose alvarez"') == {"José Álvarez"}
        assert search(db, "ÁLV*") == set(names[:2])
        assert search(db, "izmir") == {"İzmir"}
        assert search(db, names[3]) == {names[3]}
        assert search(db, "jose", "unaccented(search(Name, '{0}')) and not search(Name, '{0}')") == {"José Álvarez"}
        with pytest.raises(InvalidQuery, match="only at the end"):
            search(db, "*varez")


def test_phrases_and_proximity_agree_with_a_field_without_accents() -> None:
    chance = random.Random(SEED)
    words = ["ma", "má", "mà", "hoa", "hòa", "hóa", "độ", "do", "tự"]
    names = [" ".join(chance.choices(words, k=14)) for _ in range(40)]
    with pynori.open("mem://") as db:
        db.collection("People").put_many([{"Name": name, "Plain": fold(name)} for name in names])
        for name in names[:10]:
            assert search(db, f'"{fold(name)}"') == {name}
            typed = " ".join(fold(name).split()[:3])
            expected = search(db, typed, "proximity(search(Plain, '{}'), 1)")
            assert search(db, typed, "unaccented(proximity(search(Name, '{}'), 1))") == expected


def test_other_scripts() -> None:
    with pynori.open("mem://") as db:
        db.collection("People").put_many([{"Name": name} for name in ["Οδός", "ΟΔΟΣ", "北京", "京北", "한국", "하늘"]])
        assert search(db, "οδος") == {"Οδός", "ΟΔΟΣ"}
        assert search(db, "北京") == {"北京"}
        assert search(db, "한국") == {"한국"}


def test_a_word_is_found_after_an_elision() -> None:
    names = ["Pat O'Brien", "Ann O\u2019Brien", "Brien", "l'été", "Obrien"]
    with pynori.open("mem://") as db:
        db.collection("People").put_many([{"Name": name} for name in names])
        assert search(db, "brien") == search(db, "bri*") == set(names[:3])
        assert search(db, "ete") == {"l'été"}


@pytest.mark.parametrize("direction", ["", "desc"])
def test_an_order_as_unaccented_agrees_with_plain_python(direction: str) -> None:
    chance = random.Random(SEED)
    letters = [*"aÂeéEèsßzłlжёệ北", "e\u0301"]
    words = ["".join(chance.choices(letters, k=chance.randint(1, 4))) for _ in range(600)]
    with pynori.open("mem://") as db:
        db.collection("People").put_many([{"Name": name} for name in [*words, 10, 9]])
        names = [person["Name"] for person in db.query(f"from People order by Name as unaccented {direction}")]
        ascending = names[::-1] if direction else names
        assert ascending[:2] == [9, 10]
        assert [fold(name.lower()) for name in ascending[2:]] == sorted(fold(word.lower()) for word in words)
