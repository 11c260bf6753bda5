"""The simple scripts of a prepared query, which the engine runs over stored documents without Python or JavaScript.

pynori/js/simple.py decides what is simple. The constructor raises `NotNative` for any other script.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pynori_core.plans import BoundScript, NotNative

from pynori.js.simple import steps_for_stored
from pynori.queries.match.loads import plain_id_path
from pynori.queries.prepared.parameters import ScriptArguments
from pynori.queries.scripts import query_program

if TYPE_CHECKING:
    from pynori.rql.ast import Query


class SimpleScript:
    """An expression in JavaScript, with the query's declared functions and `load` clauses. Any thread may use it."""

    def __init__(self, query: Query, text: str, *given_name: str) -> None:
        """Compile the expression `text` to native steps, or raise NotNative.

        A filter passes one further value with each document: the outcomes of its native conditions. `given_name` is the
        variable by which the script reads that value. A projection passes none.
        """
        program = query_program(query, text, given_name)
        self._arguments = ScriptArguments(program.sources)
        id_paths = []  # for each `load`: the variable that holds the id, and the properties that lead to it
        for load in query.loads:
            id_path = plain_id_path(load, query)
            if id_path is None:
                raise NotNative
            earlier_alias, names = id_path  # without an earlier alias, the path begins at the query's own document
            id_paths.append((earlier_alias or program.names[0], *names))
        steps = steps_for_stored(program, id_paths)
        if steps is None:
            raise NotNative
        self._steps = steps

    def bind(self, parameters: dict[str, Any], body: bytes) -> BoundScript:
        """Return the script with the parameters of a request."""
        return BoundScript(self._steps, self._arguments.encode(parameters, body))
