"""The native loops of moreLikeThis() give what plain Python gives."""

import math
import random

import pytest
from pynori_core.scoring import TellingWords, count_tokens, texts_by_name


def test_texts_are_found_by_name_and_by_path() -> None:
    document = {
        "Name": "a",
        "Lines": [{"Name": "b", "Count": 2}, [{"Tags": ["c", 1.5, None, True]}]],
        "@metadata": {"Name": "hidden"},
    }
    expected = {"name": ["a", "b"], "lines.name": ["b"], "tags": ["c"], "lines.tags": ["c"]}
    assert texts_by_name(document, str.lower, 10) == expected


def test_texts_below_the_deepest_level_are_left_out() -> None:
    assert texts_by_name({"a": "one", "b": ["two", ["three"]]}, str.lower, 2) == {"a": ["one"], "b": ["two"]}


def test_tokens_are_added_to_earlier_frequencies() -> None:
    frequencies = {"a": 2}
    count_tokens(frequencies, ["b", "a", "b"])
    assert frequencies == {"a": 3, "b": 2}


@pytest.mark.parametrize("seed", range(5))
def test_the_best_words_are_ordered_by_score_then_token_then_field(seed: int) -> None:
    dice = random.Random(seed)
    rated = TellingWords(10, 1, 10**30)
    expected = []
    for field in (3, 1, 2):
        tokens = dice.sample(["a", "ab", "b", "é", "\uffff", "😀", "z", ""], 6)
        frequencies = {token: dice.randint(1, 2) for token in tokens}
        spreads = [dice.choice([0, 1, 4, 1_000]) for _ in tokens]
        rated.add(field, tokens, spreads, frequencies)
        for token, spread in zip(tokens, spreads, strict=True):
            rarity = max(math.log(10 / (spread + 1)) + 1, 0.01)
            if spread:
                expected.append((-frequencies[token] * rarity, token, field))
    expected.sort()
    for count in (0, 4, 100):
        assert rated.best(count) == [(field, token, -score) for score, token, field in expected[:count]]


def test_each_token_needs_its_spread() -> None:
    with pytest.raises(ValueError, match="each token"):
        TellingWords(10, 1, 10).add(1, ["a"], [], {"a": 1})
