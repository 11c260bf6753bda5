"""Suggestions and the measures of likeness behind them."""

import random
from datetime import UTC, datetime

import pytest

from pynori.errors import InvalidQuery, LimitExceeded
from pynori.limits import QUERY_SUGGEST_WORD_SIZE_MAX, QUERY_SUGGEST_WORDS_MAX
from pynori.queries.results.suggestions import Distance, Sort, Suggest, SuggestOptions, answer, suggests_of
from pynori.queries.values import Values
from pynori.rql.ast import Path
from pynori.rql.parser import parse
from tests.queries import naive_suggestions
from tests.queries.naive_suggestions import jaro_winkler, levenshtein, ngram
from tests.queries.test_index_terms import indexed

NAMES = [(name, 1) for name in ("david", "jack", "john", "johnson", "jones", "robery", "smith")]
MEASURES = {Distance.LEVENSHTEIN: levenshtein, Distance.JARO_WINKLER: jaro_winkler, Distance.NGRAM: ngram}


def suggests(text: str, **parameters: object) -> list[Suggest]:
    return suggests_of(parse(text), Values(parameters, datetime(2026, 1, 1, tzinfo=UTC)))


def similar(word: str, terms: list[tuple[str, int]], options: SuggestOptions) -> list[str]:
    """The suggestions of an index in which each term has so many entries."""
    texts = [term for term, count in terms for _ in range(count)]
    with indexed({f"words/{number}": {"Text": text} for number, text in enumerate(texts)}) as snapshot:
        asked = Suggest("Text", Path(("Text",)), (word,), options)
        return answer(asked, snapshot, lambda path: snapshot.field(path.text))["Suggestions"]


def test_known_distances() -> None:
    """The measures give the values that their inventors published."""
    assert levenshtein("kitten", "sitting") == pytest.approx(1 - 3 / 7)
    assert jaro_winkler("martha", "marhta") == pytest.approx(0.9611, abs=1e-4)
    assert jaro_winkler("dwayne", "duane") == pytest.approx(0.84, abs=1e-4)
    assert jaro_winkler("dixon", "dicksonx") == pytest.approx(0.8133, abs=1e-4)
    assert ngram("ab", "ab") == 1.0
    assert ngram("a", "b") == 0.0


@pytest.mark.parametrize("distance", MEASURES)
@pytest.mark.parametrize("size", [1, 2, 4, 5, 6, 12, 64, 65])
def test_the_best_are_those_of_comparing_every_term(distance: Distance, size: int) -> None:
    """For each measure and size of a word, the engine finds the same terms in the same order as a plain loop."""
    rand = random.Random(size)
    word = "".join(rand.choices("abcé", k=size))
    sizes = [max(1, size + rand.randint(-3, 3)) for _ in range(80)]
    counts = {"".join(rand.choices("abcé", k=each)): rand.randint(1, 3) for each in sizes}
    counts.pop(word, None)
    for accuracy, page_size in ((0.0, 1000), (0.3, 3)):
        wanted = naive_suggestions.similar(word, counts, MEASURES[distance], accuracy)[:page_size]
        assert wanted and similar(word, list(counts.items()), SuggestOptions(accuracy, page_size, distance)) == wanted


@pytest.mark.parametrize("size", [3, 5, 6, 9, 64, 65])
def test_ascii_terms_are_ruled_out_only_if_they_share_no_run(size: int) -> None:
    """The engine has a quicker test for such terms. The run may be anywhere in the word, also at its very end."""
    dice = random.Random(size)
    word = "".join(dice.choices("abcd", k=size - 3)) + "xyz"
    counts = {"".join(dice.choices("abcd", k=dice.randint(1, 9))): 1 for _ in range(150)}
    counts |= {"qqxyz": 1, "qqqxyz": 1, "xyzqqq": 1, "qqqqyz": 1, "qqqyz": 1}
    wanted = naive_suggestions.similar(word, counts, levenshtein, 0.0)
    assert similar(word, list(counts.items()), SuggestOptions(0.0, 1000)) == wanted


def test_short_and_long_words_share_different_runs() -> None:
    """Candidates share a run of letters whose size fits both words, however low the accuracy is."""
    options = SuggestOptions(0.4, 5, Distance.JARO_WINKLER)
    assert similar("johne", NAMES, options) == ["john", "jones", "johnson"]
    assert similar("davi", NAMES, options) == ["david", "jack"]
    terms = [("ayende", 1), ("oren", 1), ("john steinbeck", 1)]
    assert similar("oern", terms, SuggestOptions(0.2, 10)) == ["oren"]
    assert similar("john steinback", terms, SuggestOptions(0.4)) == ["john steinbeck"]
    assert similar("oren", terms, SuggestOptions()) == []


def test_popularity() -> None:
    """Among equally like terms the frequent ones come first; less frequent ones than the word itself do not come."""
    terms = [("bank", 1), ("band", 9), ("bang", 5), ("bane", 3)]
    assert similar("banx", terms, SuggestOptions()) == ["band", "bang", "bane", "bank"]
    assert similar("bane", terms, SuggestOptions()) == ["band", "bang"]
    assert similar("bane", terms, SuggestOptions(sort=Sort.NONE)) == ["bane"]
    assert similar("banx", terms, SuggestOptions(page_size=2)) == ["band", "bang"]


def test_long_words_resemble_nothing() -> None:
    """Words and terms beyond the bound are not compared, since the cost is the product of their sizes."""
    size = QUERY_SUGGEST_WORD_SIZE_MAX
    assert similar("a" * (size + 1), [("a" * size, 1)], SuggestOptions()) == []
    assert similar("a" * size, [("a" * (size + 1), 1)], SuggestOptions()) == []


@pytest.mark.parametrize("names", [("accuracy", "pageSize", "distance", "sortMode"),
                                   ("Accuracy", "PageSize", "Distance", "SortMode")])  # fmt: skip
def test_options_in_any_spelling(names: tuple[str, ...]) -> None:
    """Options are read in the spelling of every builder."""
    options = dict(zip(names, (0.7, 3, "JaroWinkler", "None"), strict=True))
    found = suggests("from index 'x' as u select suggest(u.name, $p0, $p1) as s", p0=["a", "b"], p1=options)
    assert found == [
        Suggest("s", Path(("name",)), ("a", "b"), SuggestOptions(0.7, 3, Distance.JARO_WINKLER, Sort.NONE))
    ]


def test_options_written_in_the_text() -> None:
    """Options may be JSON in the text; without them the defaults hold."""
    found = suggests("from X select suggest(name, 'word', '{\"Accuracy\": 0.4}'), suggest('other', 'w')")
    assert [each.options for each in found] == [SuggestOptions(0.4), SuggestOptions()]
    assert [each.name for each in found] == ["name", "other"]


@pytest.mark.parametrize(
    ("text", "parameters", "message"),
    [
        ("from X select suggest(name)", {}, "select only suggest"),
        ("from X select suggest(name, 'a'), name", {}, "select only suggest"),
        ("from X select suggest(name, 5)", {}, "a word or an array"),
        ("from X select suggest(name, $p)", {"p": []}, "a word or an array"),
        ("from X where a = 1 select suggest(name, 'a')", {}, "cannot have a where"),
        ("from X select suggest(name, 'a', $p)", {"p": {"accuracy": 2}}, "Accuracy"),
        ("from X select suggest(name, 'a', $p)", {"p": {"distance": "Far"}}, "one of Default, Levenshtein"),
        ("from X select suggest(name, 'a', $p)", {"p": 5}, "must be an object"),
        ("from X select suggest(name, 'a', '{')", {}, "not valid JSON"),
    ],
)
def test_what_is_refused(text: str, parameters: dict[str, object], message: str) -> None:
    """What cannot be a suggestion is refused with a sentence that says why."""
    with pytest.raises(InvalidQuery, match=message):
        suggests(text, **parameters)


def test_words_are_bounded() -> None:
    """A query asks for a bounded number of words."""
    with pytest.raises(LimitExceeded, match="QUERY_SUGGEST_WORDS_MAX"):
        suggests("from X select suggest(name, $p)", p=["a"] * (QUERY_SUGGEST_WORDS_MAX + 1))
