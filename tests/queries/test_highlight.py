"""Fragments of texts with the words of a search marked."""

import random
import re
from datetime import UTC, datetime

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pynori.errors import InvalidQuery
from pynori.queries.results.highlights import (
    PRE_TAGS,
    Highlight,
    Highlightings,
    highlighter_of,
    highlights_of,
)
from pynori.queries.values import Values
from pynori.rql.ast import Path
from pynori.rql.parser import parse
from pynori.text.analyzers import shipped
from pynori.text.tokenizers import Token
from tests.queries import naive_highlights
from tests.queries.stages import ample_time as ample_time
from tests.queries.stages import (
    run_in_both_forms,
    settled,
)

TEXT = (
    "Itamar Syn-Hershko: Afraid of Map/Reduce? In this session, core RavenDB developer Itamar Syn-Hershko will walk "
    "through the RavenDB indexing process, grok it and much more."
)
STARS = Highlight(Path(("content",)), 128, 2, None, ("*", "+"), ("*", "+"))


def cut(pattern: str, text: str) -> list[Token]:
    return [Token(match[0], number, *match.span()) for number, match in enumerate(re.finditer(pattern, text))]


def words(text: str) -> list[Token]:
    return [token._replace(text=token.text.lower()) for token in cut(r"\w+", text)]


def stems(text: str) -> list[Token]:
    return [token._replace(text=token.text.removesuffix("ed")) for token in words(text)]


def blanks(text: str) -> list[Token]:
    return cut(r"\S+", text)


def pairs(text: str) -> list[Token]:
    return [Token(text[start : start + 2], start, start, start + 2) for start in range(len(text) - 1)]


def fragments_of(text: str, highlight: Highlight, wanted: list[str], analyzer) -> list[str]:
    return highlighter_of(highlight, wanted, analyzer).fragments(text)


def asked(text: str, **parameters: object) -> list[Highlight]:
    return highlights_of(parse(text), Values(parameters, datetime(2026, 1, 1, tzinfo=UTC)))


def test_fragments() -> None:
    """Fragments begin near a word that was searched for, end with a word, and hold the tags around each mark."""
    assert fragments_of(TEXT, STARS, ["ravendb"], words) == [
        "core *RavenDB* developer Itamar Syn-Hershko will walk through the *RavenDB* indexing process, "
        "grok it and much more."
    ]
    short = Highlight(Path(("content",)), 30, 5, None, ("*",), ("*",))
    assert fragments_of(TEXT, short, ["ravendb"], words) == [
        "core *RavenDB* developer Itamar",
        "the *RavenDB* indexing process,",
    ]


def test_tags_follow_the_words_of_the_search() -> None:
    """Each word of the search has a tag of its own; more words than tags begin again."""
    found = fragments_of("one two three", STARS, ["two", "three", "one"], words)
    assert found == ["*one* *two* +three+"]


def test_best_fragment_first() -> None:
    """A fragment with more of the words comes before one that stands earlier."""
    text = "red" + " filler" * 20 + " red and blue"
    short = Highlight(Path(("content",)), 40, 1, None, ("*",), ("*",))
    assert fragments_of(text, short, ["red", "blue"], words) == ["*red* and *blue*"]


def test_the_analyzer_decides() -> None:
    """What is marked is what the analyzer makes a wanted token of, whole words or parts, and never twice."""
    assert fragments_of("He walked", STARS, ["walk"], stems) == ["He *walked*"]
    assert fragments_of("see Syn-Hershko", STARS, ["hershko"], words) == ["Syn-*Hershko*"]
    assert fragments_of("bob@x.org bob", STARS, ["bob@x.org"], blanks) == ["*bob@x.org* bob"]
    assert fragments_of("abcd", STARS, ["ab", "bc"], pairs) == ["*ab*cd"]


def test_wildcards() -> None:
    """Wanted tokens may hold stars and question marks."""
    assert fragments_of("indexing an index", STARS, ["ind*x?ng"], words) == ["*indexing* an index"]
    assert fragments_of("indexing an index", STARS, [], words) == []


def test_query() -> None:
    """`include highlight(...)` names field, length, count and options."""
    options = {"GroupKey": "slug", "PreTags": ["<"], "PostTags": [">"]}
    assert asked("from X as x include highlight(x.title,128,2), highlight(body,18,1,$o)", o=options) == [
        Highlight(Path(("title",)), 128, 2),
        Highlight(Path(("body",)), 18, 1, "slug", ("<",), (">",)),
    ]
    assert PRE_TAGS[0] == '<b style="background:yellow">'


@pytest.mark.parametrize(
    "text",
    [
        "highlight(title)",
        "highlight(title, 17, 2)",
        "highlight(title, 128, 0)",
        "highlight(title, 128, 101)",
        "highlight(title, null, 1)",
        'highlight(title, 128, 2, \'{"PreTags": ["<"]}\')',
        "highlight(5, 128, 2)",
    ],
)
def test_what_is_refused(text: str) -> None:
    """Fragments too short to hold a mark, none or too many of them, and half a pair of tags are refused."""
    with pytest.raises(InvalidQuery):
        asked(f"from X include {text}")


def test_highlightings() -> None:
    """Fragments are gathered by field and by the id or the group key of the result."""
    plain = Highlight(Path(("title",)), 50, 1, None, ("*",), ("*",))
    grouped = Highlight(Path(("body",)), 50, 2, "slug", ("[",), ("]",))
    found = Highlightings(
        [(plain, highlighter_of(plain, ["a"], words)), (grouped, highlighter_of(grouped, ["b"], words))]
    )
    found.add("x/1", lambda field: {"title": ["a b"], "body": ["b a", "none", "b"], "slug": ["s1"]}.get(field, []))
    found.add("x/2", lambda field: {"title": ["none"], "body": [5, None], "slug": []}.get(field, []))
    assert found.found == {"title": {"x/1": ["*a* b"]}, "body": {"s1": ["[b] a", "[b]"]}}


@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=True)
@given(st.lists(st.sampled_from(["red", "blue", "a", "x-y", "longerword", " ", ",", "\n", "ü"]), max_size=60),
       st.integers(18, 60))  # fmt: skip
def test_fragments_are_pieces_of_the_text(pieces: list[str], length: int) -> None:
    """Without its tags each fragment stands in the text, is no longer than asked for, and none overlap."""
    text = " ".join(pieces)
    highlight = Highlight(Path(("t",)), length, 100, None, ("\x01",), ("\x02",))
    fragments = fragments_of(text, highlight, ["red", "ü", "y"], words)
    plain = [fragment.replace("\x01", "").replace("\x02", "") for fragment in fragments]
    assert all(each in text and len(each) <= length for each in plain)
    assert sum(fragment.count("\x01") for fragment in fragments) == sum(
        each in ("red", "ü") or each == "x-y" for each in pieces
    )


PIECES = ["red", "Red,", "blue", "U.S.A.", "o'neil's", "x-y", "the", "Ünï", "日本", "😀", "z" * 40, "y" * 300, '"\\']
SPACES = [" ", " ", " ", "", "  ", "\n", "\x1c", "\x85", "\xa0", "\u2003", "\u3000"]
WANTED = ["red", "blue", "usa", "o'neil", "y", "ünï", "本", "z*", "?n?", "r*d*", "re", "red blue", "😀"]


def random_text(dice: random.Random) -> str:
    return "".join(dice.choice(SPACES) + dice.choice(PIECES) for _ in range(dice.choice([0, 1, 2, 9, 50])))


@pytest.mark.parametrize("name", ["standard", "simple", "whitespace", "lowercasekeyword", "ngram", "english"])
def test_fragments_equal_those_of_a_model(name: str, monkeypatch) -> None:
    """The engine cuts what plain Python cuts, with its own analyzers and with others, in every script."""
    dice = random.Random(name)
    analyzer = shipped(name)
    for _ in range(200):
        text = random_text(dice)
        wanted = dice.choices(WANTED, k=4)
        analyzed_length = dice.choice([40, 10**6, 10**6])
        monkeypatch.setattr("pynori.queries.results.highlights.QUERY_HIGHLIGHT_SIZE_MAX", analyzed_length)
        length = dice.choice([18, 25, 60, 10**30])
        highlight = Highlight(Path(("t",)), length, dice.choice([1, 3, 100]), None, ("<", " é", ""), ("> ", "]"))
        expected = naive_highlights.fragments(text, analyzer.tokens(text[:analyzed_length]), wanted, highlight)
        analyze = analyzer.tokens if analyzer.native is None else analyzer.native
        assert fragments_of(text, highlight, wanted, analyze) == expected, (text, wanted, highlight)


def test_a_token_with_spaces_always_gets_its_fragment() -> None:
    text = "ab cdefghij klmnopqrstuvw!x"
    highlight = Highlight(Path(("t",)), 18, 9, None, ("[",), ("]",))
    assert "[ab cdefghij klmnopqrstuvw]" in fragments_of(text, highlight, ["a*"], lambda text: cut(r"[^!]+", text))


def test_native_stages_highlight_as_python_stages_do(desk) -> None:
    """This holds for arrays, nested and missing values, options, and for what the engine leaves to Python."""
    dice = random.Random(5)
    texts = [
        "from Posts where search(Body, $words) include highlight(Body, 30, 2) limit 2, 9",
        "from Posts where search(Body, $words) or Title = 'red' select Title "
        "include highlight(Body, $length, 3, $options), highlight(Title, 18, 1), Title",
        "from Posts where search(Body, $words) filter Rank > 3 include highlight(Body, 18, 1) limit 4",
        "from Posts where search(Body, $words) include highlight(Body, 18, 1), highlight(Body, 40, 1)",
        "from Posts where search(Body, $words) include highlight(Body, 18, 1, $grouped)",
        "from Posts where search(Inner.Text, $words) include highlight(Inner.Text, 20, 2)",
    ]

    async def test(desk):
        for number in range(24):
            body = dice.choice([random_text(dice), "red " + random_text(dice), [random_text(dice), 7, ["red"], "red"]])
            inner = [{"Text": "red"}] if number == 20 else {"Text": random_text(dice)}
            await desk.put(f"Pösts/{number}", "Posts", Body=body, Inner=inner, Title="Red", Rank=number % 7)
        await desk.put("posts/empty", "Posts", Title="red")
        options = {"PreTags": ['<b class="é">', "["], "PostTags": ["</b>"]}
        for text in texts:
            for words in ["blue", "ünï 本", "red u.s.a.", "zz*", "nothing"]:
                parameters = {"words": words, "length": 25, "options": options, "grouped": {"GroupKey": "Rank"}}
                await desk.ask(text, p=parameters)
                await settled(desk)
                await run_in_both_forms(desk, text, python_stages=0 if text == texts[0] else 3, **parameters)

    desk(test)
