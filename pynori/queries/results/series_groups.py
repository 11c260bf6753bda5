"""Reads the aggregations that a time-series query selects. `pynori_core.series` computes them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from pynori.errors import InvalidQuery
from pynori.letters import to_lower
from pynori.queries.values import Values
from pynori.rql.ast import Call, SelectField

# The member of a result, by the name of the function.
AGGREGATIONS: Final = {
    "first": "First",
    "last": "Last",
    "min": "Min",
    "max": "Max",
    "sum": "Sum",
    "count": "Count",
    "avg": "Average",
    "slope": "Slope",
    "stddev": "StandardDeviation",
}
OTHER_NAMES: Final = {"average": "avg", "standarddeviation": "stddev"}
UNASKED: Final = ("first", "last", "min", "max", "sum", "avg")  # what a query without select gets
NEED_ENTRIES: Final = frozenset(("Percentile", "StandardDeviation"))  # These cannot be computed from a rollup.


class Aggregations(msgspec.Struct, frozen=True):
    """What a query computes for each group."""

    members: tuple[str, ...] = ()  # of a result, beginning with Count; none if the query returns entries
    percent: float = 0  # of the percentile, if that is among the members


def aggregations_of(selected: Sequence[SelectField], values: Values) -> Aggregations:
    """Return the aggregations of a `select`, which may be empty. Raises InvalidQuery."""
    members = ["Count"]
    percent = 0.0
    if not selected:
        members += [AGGREGATIONS[name] for name in UNASKED]
    for call in (field.expression for field in selected):
        name = OTHER_NAMES.get(call.name.lower(), to_lower(call.name)) if isinstance(call, Call) else ""
        if isinstance(call, Call) and name == "percentile":
            percent = values.number(call.arguments[0], "a percentile") if len(call.arguments) == 1 else 0
            if not 0 < percent <= 100 or "Percentile" in members:
                raise InvalidQuery("a time series takes one percentile(), of a number above 0 and up to 100")
            members.append("Percentile")
        elif isinstance(call, Call) and name in AGGREGATIONS and not call.arguments:
            members.append(AGGREGATIONS[name])
        else:
            function_list = ", ".join(f"{function}()" for function in AGGREGATIONS)
            raise InvalidQuery(f"the select of a time series takes {function_list} and percentile(n)")
    return Aggregations(tuple(dict.fromkeys(members)), percent)
