"""Headers of all-text tables that resemble their rows."""

import pytest

from pynori.importer.rows import BrokenFile
from tests.importer.reading import read


@pytest.mark.parametrize(
    "content",
    [
        "Gender,Smoker\nMale,Smoker\nFemale,Non-smoker\n",
        "Employee,Manager\nAnn,Manager\nBob,Clerk\n",
        "Item,Unit\nTea,Unit\nRice,Kg\n",
        "ISO3166,Land\nDE276,Deutschland\nCH756,Schweiz\n",
    ],
)
def test_a_usual_header_is_not_questioned(content: str) -> None:
    """A name may come again as a value, or have the shape of its column's codes."""
    assert [list(each) for each in read(content).documents] == [content.partition("\n")[0].split(",")] * 2


def test_such_a_name_among_its_values_is_a_value() -> None:
    """The first row of this table must not be dropped."""
    with pytest.raises(BrokenFile, match="looks like data"):
        read("Ann,Employee\nBob,Manager\nCy,Employee\n")
