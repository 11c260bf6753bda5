"""Names have the same case, and so the same ids and rules, on every version of Python."""

import sys

import pytest
from pynori_core.documents import key_of

import pynori
from pynori.api.names import collection_of_id
from pynori.letters import has_newer_character, to_lower, to_upper
from pynori.text.filters import lower


def test_python_lowers_each_character_as_the_engine_does():
    characters = [chr(code) for code in range(1, 0x20000) if not 0xD800 <= code < 0xE000]
    assert [each for each in characters if lower(each).encode() != key_of(each)] == []
    assert lower("\ua7cb\ud800") == "\ua7cb\ud800"  # The first has a lower case from Unicode 16 on.


@pytest.mark.parametrize(
    ("collection", "id"),
    [("\ua7cbx", "\ua7cbx/7"), ("A\ua7cb", "a\ua7cb/7"), ("ΠΕΛ", "ΠΕΛ/7"), ("İller", "i\u0307ller/7"), ("Éa", "éa/7")],
)
def test_a_collection_has_the_ids_that_python_3_11_gives_it(collection, id):
    with pynori.open("mem://") as db:
        db.collection(collection).put({}, id=7)
        assert db.get(id) is not None


def test_an_id_names_the_collection_that_it_does_in_python_3_11():
    assert [collection_of_id(id) for id in ("\u0264x/1", "éa/1", "ßa/1")] == ["\u0264x", "Éa", "SSa"]
    assert collection_of_id("\ua7cbx/1") is None


def test_the_table_of_newer_characters_is_that_of_unicode_14():
    newer = [character for character in map(chr, range(sys.maxunicode + 1)) if has_newer_character(character)]
    assert len(newer) == 829_768
    changed = [character for character in map(chr, range(0x20000)) if to_lower(character) != character]
    assert len(changed) == 1_433
    assert to_lower("A\u03a3\U00010d70") == "a\u03c2\U00010d70"
    assert to_upper("a\u0264ß") == "A\u0264SS"
    assert to_lower(b"A\xff") == b"a\xff"


def test_rules_of_a_collection_with_a_newer_letter_are_those_of_every_version():
    with pynori.open("mem://") as db:
        collection = db.collection("\ua7cbone", unique=["e"])
        collection.set_schema({"required": ["e"]})
        collection.put({"e": 1})
        assert "Unique/_one/e-bb86c0d3" in str(db.catalog())
        with pytest.raises(pynori.errors.SchemaViolation):
            collection.put({})
