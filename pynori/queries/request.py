"""`QueryRequest`, one query as a client sends it: its text, parameters, page and options.

It is parsed from a JSON body, or from a URL's query string in the same form. Null means that an option is absent, and a
duration is a .NET TimeSpan string or a number of milliseconds.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any

import msgspec

from pynori.documents.wire import ALLOW_STALE, CUT_SIZE, SCAN_NEVER, SCAN_UNLESS_TIED
from pynori.errors import InvalidArgument, InvalidQuery
from pynori.limits import LOOP_ITEMS_MAX, QUERY_SHORT_TEXT_SIZE_MAX, QUERY_WAIT_MS_DEFAULT, QUERY_WAIT_MS_MAX
from pynori.queries.json_text import encode, strict
from pynori.runtime.time.durations import timespan_ms

PAGE_SIZE_MAX = 2**31 - 1  # what clients send when they want everything
_PASSES_ON = re.compile(r"\b(?:declare|select|update)\b", re.IGNORECASE)
_PARAMETER = re.compile(r"\$(\w+)")


class ProjectionBehavior(Enum):
    """Where projected fields are read: the index's stored fields, the document, or whichever has them."""

    DEFAULT = "Default"
    FROM_INDEX = "FromIndex"
    FROM_INDEX_OR_THROW = "FromIndexOrThrow"
    FROM_DOCUMENT = "FromDocument"
    FROM_DOCUMENT_OR_THROW = "FromDocumentOrThrow"


@dataclass(frozen=True, slots=True)
class QueryRequest:
    """One query. If both its page and its text's `limit` are set, the later start and the smaller size apply."""

    text: str
    parameters: Mapping[str, Any] = field(default_factory=dict)
    start: int = 0
    page_size: int = PAGE_SIZE_MAX
    wait_ms: int | None = None  # How long to wait for the index to catch up. None: do not wait.
    disable_caching: bool = False
    skip_duplicate_checking: bool = False
    projection: ProjectionBehavior = ProjectionBehavior.DEFAULT
    metadata_only: bool = False
    debug: str = ""  # "entries", "explain" or "source"
    time_series_names: bool = False
    streams: bool = False  # The request came to /streams/queries.
    patches: bool = False  # The request is a patch by query, so its `update` clause is allowed.
    # The original JSON of the parameters whose digits a float may have lost.
    written: Mapping[str, msgspec.Raw] = field(default_factory=dict)
    exact_numbers: bool = False  # conditions compare those digits too
    creates_index: bool = True  # False: raise IndexDoesNotExist instead of creating an automatic index
    scans_first: bool = False  # Only a shape that recurs gets an automatic index.
    widens_index: bool = True  # False: a new automatic index is built beside the others
    has_stable_pages: bool = False  # A page that cuts a tie does not scan.
    requires_all: bool = False  # Raise an error if documents are in conflict, or a static index could not index them.
    allows_stale: bool = False  # On shards: a stale index may serve, though it may show a part of a batch.
    native_stages: bool = True  # False: every stage runs in its Python form
    trace_id: str = ""  # of the caller, for the slow-query log
    moment_id: str = ""  # On shards: the held moment that each of them reads.
    wants_stamp: bool = False  # On shards: each of them says which documents it has read.

    @property
    def exact_parameters(self) -> Mapping[str, Any]:
        """The parameters for results and scripts, with all digits. Some are raw JSON, so use this only for encoding."""
        return {**self.parameters, **self.written} if self.written else self.parameters

    @property
    def is_long(self) -> bool:
        """Whether its text or its parameters are too large to parse and plan on the event loop."""
        item_count = sum(len(value) for value in self.parameters.values() if isinstance(value, list))
        return item_count > LOOP_ITEMS_MAX or len(self.text) > QUERY_SHORT_TEXT_SIZE_MAX

    @property
    def reads_series(self) -> bool:
        """Whether it may select or include time series."""
        return "timeseries" in self.text.lower()

    @property
    def fingerprint(self) -> bytes:
        """A text that differs when requests differ."""
        return _encode(replace(self, trace_id="") if self.trace_id else self)


class _SentParameters(msgspec.Struct, rename="pascal", gc=False):
    """The JSON of each parameter in the body of a request."""

    query_parameters: dict[str, msgspec.Raw] | None = None


_decode_sent = msgspec.json.Decoder(_SentParameters).decode
_encode: Callable[[QueryRequest], bytes] = msgspec.json.Encoder().encode


def from_body(body: Mapping[str, Any], json: bytes = b"") -> QueryRequest:
    """Build a QueryRequest from a decoded body. `json` is the body's text, which keeps all digits of the parameters."""
    text = body.get("Query")
    if not isinstance(text, str) or not text.strip():
        raise InvalidQuery("the request body must have 'Query', a non-empty string")
    parameters = body.get("QueryParameters")
    if parameters is None:
        parameters = {}
    if not isinstance(parameters, dict):
        raise InvalidArgument("'QueryParameters' must be an object")
    waits = bool(body.get("WaitForNonStaleResults"))
    is_exact = bool(body.get("ExactNumbers"))
    return QueryRequest(
        text,
        {name.removeprefix("$"): value for name, value in parameters.items()},
        start=_number(body, "Start", 0),
        page_size=_number(body, "PageSize", PAGE_SIZE_MAX),
        wait_ms=_wait_ms(body.get("WaitForNonStaleResultsTimeout")) if waits else None,
        disable_caching=bool(body.get("DisableCaching")),
        skip_duplicate_checking=bool(body.get("SkipDuplicateChecking")),
        projection=_projection(body.get("ProjectionBehavior")),
        written=written_digits(_names_passed_on(text, is_exact), parameters, json, is_exact) if json else {},
        exact_numbers=is_exact,
        creates_index=not body.get("DisableAutoIndexCreation"),
        scans_first=body.get("ScanFirst") in (True, SCAN_UNLESS_TIED),
        widens_index=not body.get("ScanFirst"),
        has_stable_pages=body.get("ScanFirst") in (SCAN_UNLESS_TIED, SCAN_NEVER),
        requires_all=bool(body.get("RequireAllDocuments")),
        allows_stale=bool(body.get("AllowStale")) or parameters.get(ALLOW_STALE) is True,
    )


def cut_size_in(parameters: Mapping[str, Any]) -> int | None:
    """Return the number of bytes after which a query's results may be cut, or None if it needs them all."""
    size_bytes = parameters.get(CUT_SIZE)
    return size_bytes if type(size_bytes) is int else None


def parameters_from_text(text: str) -> tuple[dict[str, Any], bytes]:
    """Parse the parameters of a query string, which are one JSON object.

    Also return a body that contains them, to be passed to `from_body` as `json`.
    """
    json = strict(text or "{}")
    try:
        value = msgspec.json.decode(json)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidArgument(f"the parameters are not valid JSON: {error}") from None
    if not isinstance(value, dict):
        raise InvalidArgument("the parameters must be a JSON object")
    return value, b'{"QueryParameters":%b}' % json


def _names_passed_on(text: str, is_exact: bool) -> set[str]:
    """The parameters that a projection or a patch may use. With `is_exact`, also those of conditions."""
    if is_exact:
        return set(_PARAMETER.findall(text))
    clause = _PASSES_ON.search(text)
    return set() if clause is None else set(_PARAMETER.findall(text, clause.end()))


def written_digits(
    wanted: Collection[str] | None, parameters: Mapping[str, Any], json: bytes, is_exact: bool
) -> dict[str, msgspec.Raw]:
    """Return the original JSON of the wanted parameters (None: all), where decoding has changed it.

    `json` is the body of the request. With `is_exact`, all of them that may hold decimals are included.
    """
    names = [
        name
        for name, value in parameters.items()
        if isinstance(value, float | list | dict) and (wanted is None or name.removeprefix("$") in wanted)
    ]
    if not names:
        return {}
    texts = _decode_sent(json).query_parameters or {}
    written = {}
    for name in filter(texts.__contains__, names):  # any other is a short literal of the query's text
        spelling = msgspec.json.format(bytes(texts[name]), indent=-1)
        if is_exact or spelling != encode(parameters[name]):
            written[name.removeprefix("$")] = msgspec.Raw(spelling)
    return written


def _number(body: Mapping[str, Any], name: str, default: int) -> int:
    value = body.get(name)
    if value is None:
        return default
    if isinstance(value, bool) or not isinstance(value, int) or value < 0:
        raise InvalidArgument(f"'{name}' must be a non-negative integer, got {value!r}")
    return min(value, PAGE_SIZE_MAX)


def _wait_ms(value: Any) -> int:
    if value is None:
        return QUERY_WAIT_MS_DEFAULT
    return min(timespan_ms(value), QUERY_WAIT_MS_MAX)


def _projection(value: Any) -> ProjectionBehavior:
    if value is None or value == "":
        return ProjectionBehavior.DEFAULT
    try:
        return ProjectionBehavior(value)
    except ValueError:
        allowed = ", ".join(behavior.value for behavior in ProjectionBehavior)
        raise InvalidArgument(f"'ProjectionBehavior' must be one of {allowed}, got '{str(value)[:40]}'") from None
