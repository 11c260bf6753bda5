"""The simple scripts of a prepared query, which the engine runs over stored documents without Python or JavaScript.

pynori/js/simple.py decides what is simple. The constructors raise `NotNative` for any other script.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from pynori_core.plans import BoundScript, NotNative

from pynori.js.simple import steps_for_stored
from pynori.limits import SCRIPT_SHORT_INPUT_SIZE_MAX
from pynori.queries.json_text import encode
from pynori.queries.match.loads import plain_id_path
from pynori.queries.match.native import require
from pynori.queries.prepared.parameters import exact_parameters
from pynori.queries.results.filtering import GIVEN, SplitFilter
from pynori.queries.scripts import query_program
from pynori.queries.values import Values

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime

    from pynori_core.plans import DocumentFilter

    from pynori.rql.ast import Query


class SimpleScript:
    """An expression in JavaScript, with the query's declared functions and `load` clauses. Any thread may use it."""

    def __init__(self, query: Query, text: str, *given_name: str) -> None:
        """`given_name` is that of the value which a filter gives with each document."""
        program = query_program(query, text, given_name)
        sources = " ".join(program.sources)
        require(not re.search(r"\bargs\b", sources))
        id_paths = []
        for load in query.loads:
            id_path = plain_id_path(load, query)
            if id_path is None:
                raise NotNative
            earlier_alias, names = id_path
            id_paths.append((earlier_alias or program.names[0], *names))
        steps = steps_for_stored(program, id_paths)
        if steps is None:
            raise NotNative
        self._steps = steps
        self._parameter_names = sorted(set(re.findall(r"\$(\w+)", sources)))

    def bind(self, parameters: dict[str, Any], body: bytes) -> BoundScript:
        """Return the script with the parameters of a request."""
        arguments = encode(exact_parameters(self._parameter_names, parameters, body))
        require(len(arguments) <= SCRIPT_SHORT_INPUT_SIZE_MAX)
        return BoundScript(self._steps, arguments)


class SimpleFilter:
    """A `filter` clause that calls declared functions. Any thread may call it."""

    def __init__(self, query: Query, parameters: Mapping[str, Any], now: datetime) -> None:
        """The clause must not read the time. `parameters` are those of any request of the shape."""
        self._split = SplitFilter(query, Values(parameters, now))
        assert self._split.script is not None
        self._script = SimpleScript(query, self._split.script, GIVEN)
        self._now = now

    def __call__(self, parameters: dict[str, Any], body: bytes) -> DocumentFilter:
        """Return the filter for a request."""
        values = Values(parameters, self._now)
        inner = [condition.bind(values) for condition in self._split.given]
        return self._split.first.bind(values).with_script(self._script.bind(parameters, body), inner)
