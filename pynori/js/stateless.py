"""Decides whether the calls of a batch may share their arguments and their declared functions.

Otherwise each call reads the arguments and creates the functions anew, which takes longer than a short script does.
Sharing is safe if the script cannot get hold of these objects, since it then cannot leave anything in them.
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
    names = map(_declared_name, sources[1:])
    return all(name is not None and name not in facts.not_only_called for name in names)


def _declared_name(source: str) -> str | None:
    """Return the name of the function that a source declares, or None if the source may contain anything else."""
    code = Code(source)
    if not (code.is_certain and code.has(0, "function") and code[1].kind == NAME and code.has(2, "(")):
        return None
    body = code.closing(2) + 1
    return code[1].value if code.has(body, "{") and code.closing(body) == len(code.tokens) - 1 else None
