"""The results of prepared queries that Python finishes: projections by simple scripts, and facets."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NoReturn

from pynori_core.plans import NotNative

from pynori.js.engine import Program
from pynori.js.simple import steps_of
from pynori.limits import QUERY_LOOP_MS_MAX
from pynori.queries.json_text import decode, encode
from pynori.queries.match.native import Compiler, require
from pynori.queries.results.facets import Facet, Facets, facets_of
from pynori.queries.results.projection import metadata_end
from pynori.queries.scripts import UNNAMED
from pynori.queries.values import Values
from pynori.rql.ast import Call, Parameter, Query, walk
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from collections.abc import Callable

    from pynori_core.index import IndexSnapshot, Matches

    from pynori.queries.match.names import IndexNames

METADATA_NAME: Final = b'"@metadata":'
NEVER: Final = datetime.min.replace(tzinfo=UTC)  # for values that do not depend on the time


class ScriptProjection:
    """Gives what `ScriptResults` gives, for a script that compiles to native steps. Raises NotNative."""

    def __init__(self, query: Query, script: str, score: float | None) -> None:
        steps = steps_of(Program("project", (script,), (query.source.alias or UNNAMED,)))
        if steps is None or re.search(r"\bargs\b", script):
            raise NotNative
        self._run, self._score = steps.run, score
        self._parameters = re.findall(r"\$(\w+)", script)

    def __call__(self, lines: bytes, scores: list[float] | None, parameters: bytes) -> bytes | None:
        if self._parameters:  # a float may have lost digits
            given = decode(parameters)
            require(all(name in given for name in self._parameters))
            require(not any(isinstance(given[name], float | list | dict) for name in self._parameters))
        end, made = metadata_end(self._score), []
        results = self._run(lines, parameters if self._parameters else b"{}").split(b"\n")
        for index, (document, result) in enumerate(zip(lines.split(b"\n"), results, strict=True)):
            if document:
                own, name, metadata = document.rpartition(METADATA_NAME)
                if result[:2] != b'{"' or name in own or name in result:
                    return None
                end = end if scores is None else metadata_end(scores[index])
                made.append(b"%b,%b%b%b}" % (result[:-1], name, metadata[:-2], end))
        return b",".join(made)


class FacetResults:
    """Gives the results of a query for facets. Any thread may call it."""

    def __init__(self, query: Query, compiler_for: Callable[[IndexSnapshot], Compiler]) -> None:
        assert query.select is not None
        used = [each for field in query.select.fields for each in walk(field.expression)]
        require(not any(isinstance(each, Call) and each.name in ("now", "today", "cmpxchg") for each in used))
        self._query = query
        self._compiler_for = compiler_for
        self._fixed = None if any(isinstance(each, Parameter) for each in used) else self._facets({})
        fixed = self._fixed or []
        self.plain = fixed if all(each.path and each == Facet(each.name, each.path) for each in fixed) else []

    def plain_fields(self, names: IndexNames) -> tuple[int, ...]:
        """Those of the plain facets that the index has."""
        fields = [names.find(each.path) for each in self.plain if each.path is not None]
        return tuple(each.number for each in fields if each is not None)

    def _facets(self, parameters: dict[str, Any]) -> list[Facet]:
        return facets_of(self._query, Values(parameters, NEVER), _no_setup)

    def __call__(self, snapshot: IndexSnapshot, matches: Matches, parameters: dict[str, Any]) -> list[bytes]:
        compiler = self._compiler_for(snapshot)
        facets = Facets(
            snapshot,
            compiler.names.find,
            lambda condition, within: compiler.unordered(condition).matches(snapshot, parameters, within),
        )

        def results() -> list[bytes]:
            return [encode(facets.answer(each, matches)) for each in self._fixed or self._facets(parameters)]

        return results() if jobs.current() else jobs.Job().step(results, QUERY_LOOP_MS_MAX, NotNative)


def _no_setup(id: str) -> NoReturn:
    raise NotNative
