"""RQL, the query language. `parse` turns a query's text into an immutable syntax tree. GRAMMAR.md has the grammar."""

from importlib import import_module
from typing import TYPE_CHECKING

__all__ = ["format_expression", "format_query", "parse"]

if TYPE_CHECKING:
    from pynori.rql.format import format_expression, format_query
    from pynori.rql.parser import parse
else:
    # If the package imported its modules, a thread that imports it could deadlock with one that imports such a module.
    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module '{__name__}' has no attribute '{name}'")
        globals()[name] = getattr(import_module(".parser" if name == "parse" else ".format", __name__), name)
        return globals()[name]
