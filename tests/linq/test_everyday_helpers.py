"""Idioms that most helper code has."""

from typing import Any

import pytest

from tests.linq.test_helpers import method, value_of

EACH = "var made = new StringBuilder(); for (int i = 0; i < x.Length; i++) {} return made.ToString();"


@pytest.mark.parametrize(
    ("body", "given", "wanted"),
    [
        (EACH.format("made.Append(x[i]);"), "a😀b😀😀", "a😀b😀😀"),
        (EACH.format("if (char.IsLetterOrDigit(x[i])) made.Append(x[i]);"), "a😀b 1😀", "ab1"),
        ("return new string(x.Where(char.IsDigit).ToArray());", "+41 (0)79", "41079"),
        ("return x.Split(',').Select(int.Parse).Sum();", "1,20", 21),
        ("return x.Any(string.IsNullOrEmpty);", ["a", ""], True),
        ("var all = x.ToList(); all.InsertRange(1, all); return all.ConvertAll(n => n * 2);", [1, 2], [2, 2, 4, 4]),
    ],
)
def test_an_idiom_has_the_value_that_dotnet_gives(body: str, given: Any, wanted: Any) -> None:
    """A loop over the positions of a string meets each character once, and a library method serves as a lambda."""
    assert value_of("C.F(d.x)", method(body), x=given) == wanted
