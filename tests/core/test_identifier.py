"""Ids: keys are Unicode's simple lower case, wherever a character stands. İ is no other spelling of i."""

import random
import re
import sys
from hashlib import sha256

import pytest
from pynori_core.documents import guid, key_of


def lower(character: str) -> str:
    return character if character == "\u0130" else character.lower()


def test_every_character_has_the_key_that_unicode_says() -> None:
    """The frozen table agrees with str.lower for every character of Unicode 14; later ones keep their case."""
    characters = [chr(code) for code in range(sys.maxunicode + 1) if not 0xD800 <= code < 0xE000]
    keys = list(map(key_of, characters))
    for character, key in zip(characters, keys, strict=True):
        assert key.decode() in (character, lower(character)), hex(ord(character))
    # The digest is that of `lower` for each character, with the tables of Unicode 14.
    assert sha256(b"".join(keys)).hexdigest() == "6362c6736ebfe9e685dd0803d63c740fd957906a959be949b1c4cb747af47634"


def test_strings_are_lowered_character_by_character() -> None:
    """Random strings around the eight-byte fast path lower as their characters do, without regard to neighbours."""
    dice = random.Random(7)
    for _ in range(20_000):
        text = "".join(dice.choice("aAzZ@[`{0/-ÄéΣσİẞȺΩ漢😀𐐀") for _ in range(dice.randrange(1, 40)))
        assert key_of(text).decode() == "".join(map(lower, text))


def test_the_longest_id_has_a_key() -> None:
    """512 bytes of the characters that grow are lowered within the bound; one byte more is refused."""
    assert len(key_of("\u023a" * 256)) == 768
    with pytest.raises(ValueError, match="ID_SIZE_MAX"):
        key_of("a" * 513)


def test_guids_are_random_and_well_formed() -> None:
    """A made id is a version 4 GUID, and two of them differ."""
    guids = {guid() for _ in range(1000)}
    assert len(guids) == 1000
    assert all(re.fullmatch(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", g) for g in guids)
