"""Decides whether the calls of a batch may share their arguments and their declared functions.

A script runs once for each document, and no call may see what an earlier one did. The safe way is to parse the
arguments and create the declared functions again for each call, but that takes longer than a short script does.

A *stateless* script never gets hold of the object of its arguments or of a function object, so it cannot leave anything
in them, and its calls can share them. `isLate(o, $year)` is stateless. A script with `isLate.count = 1` is not, because
the next call would see that property.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.js_syntax.code import Code
from pynori.js_syntax.facts import facts_of
from pynori.js_syntax.tokens import NAME


def is_stateless(sources: Sequence[str]) -> bool:
    """Return whether a script reads its arguments only as `$name`, and does nothing with its functions but call them.

    The sources are the script and then its declared functions.
    """
    facts = facts_of(*sources)
    if facts.reads_all_parameters or "arguments" in facts.global_names:
        return False
    function_names = map(_declared_name, sources[1:])
    return all(name is not None and name not in facts.not_only_called for name in function_names)


def _declared_name(source: str) -> str | None:
    """Return the name of the function that a source declares, or None if the source may contain anything else."""
    code = Code(source)
    # The numbers are positions of tokens in `function name(...) {...}`.
    begins_as_function = code.is_certain and code.has(0, "function") and code[1].kind == NAME and code.has(2, "(")
    if not begins_as_function:
        return None
    body_start = code.closing(2) + 1
    ends_with_body = code.has(body_start, "{") and code.closing(body_start) == len(code.tokens) - 1
    return code[1].value if ends_with_body else None
