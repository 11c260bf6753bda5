from collections.abc import Callable
from typing import Any, NamedTuple, final

from pynori_core.documents import DocumentSnapshot
from pynori_core.encoding import Document, Items

# ---- program

# name -> (number, what its operands are); name -> (number, fewest arguments, most); name -> number
OPERATIONS: dict[str, tuple[int, str]]
FUNCTIONS: dict[str, tuple[int, int, int]]
PROPERTIES: dict[str, int]
MATCH_PROPERTIES: dict[str, int]
# What the function `host` calls, by name. The caller fills it. Arguments are ints, strings, and bytes for sequences.
HOST_FUNCTIONS: dict[str, Callable[..., object]]
UNICODE_CATEGORIES: dict[str, bytes]  # the names in .NET, by Unicode's abbreviations

class Boosted(NamedTuple):
    """A value that counts more, or less, in rankings."""

    value: Any
    boost: float

class Point(NamedTuple):
    """A place on earth."""

    latitude: float
    longitude: float

class Shape(NamedTuple):
    """A shape as well-known text."""

    wkt: str

class DynamicField(NamedTuple):
    """A value of a field whose name was computed."""

    name: str
    value: Any

class WithOptions(NamedTuple):
    """A DynamicField that says how it is kept: Storage, Indexing and TermVector, or whether it is stored."""

    value: Any
    options: dict[str, Any] | bool | None

Source = Document | Items | list[Document]

@final
class Program:
    """A program, checked. May be run by several threads at the same time."""

    data: bytes
    fields: tuple[str, ...]  # names of the output fields by number; empty for a value
    is_map: bool
    has_marks: bool  # entries may hold Boosted, Point, Shape, DynamicField, WithOptions
    loads: bool  # it looks at other documents
    def __init__(self, data: bytes) -> None:
        """Raises ValueError when the bytes are no program."""

    def run(
        self, source: Source, *, id: str = "", last_modified: int = 0, parameters: Document | None = None,
        snapshot: DocumentSnapshot | None = None, references: list[tuple[str, str | None]] | None = None,
    ) -> list[dict[str, Any]]:  # fmt: skip
        """The entries of a map over one document, or of a reduce over a list of results.

        Each entry is a dict: field -> value, or a list of values when there are several; fields that are missing are
        left out. `references`, if given, gets (id, collection or None) for each document that was asked for.
        Raises: ExpressionError; what the snapshot raises.
        """

    def entries(
        self, source: Source, *, id: str = "", last_modified: int = 0, parameters: Document | None = None,
        snapshot: DocumentSnapshot | None = None, references: list[tuple[str, str | None]] | None = None,
    ) -> list[dict[str, Any]]:  # fmt: skip
        """As `run`, but a sequence stays a list when it has one item or none, and a mark stays around its list."""

    def documents(
        self, source: Source, *, id: str = "", last_modified: int = 0, parameters: Document | None = None,
        snapshot: DocumentSnapshot | None = None, references: list[tuple[str, str | None]] | None = None,
    ) -> list[bytes]:  # fmt: skip
        """As `run`, each entry as a blittable document: fields as they are, missing ones as null."""

    def value(
        self, source: Source, *, id: str = "", last_modified: int = 0, parameters: Document | None = None,
        snapshot: DocumentSnapshot | None = None, references: list[tuple[str, str | None]] | None = None,
    ) -> Any:  # fmt: skip
        """The value of an expression: None, bool, int, float, Decimal, str, dict or list; missing is None."""

    def test(
        self, source: Source, *, id: str = "", last_modified: int = 0, parameters: Document | None = None,
        snapshot: DocumentSnapshot | None = None, references: list[tuple[str, str | None]] | None = None,
    ) -> bool:  # fmt: skip
        """Whether a condition holds."""
