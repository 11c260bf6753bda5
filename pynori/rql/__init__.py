"""RQL, the query language. `parse` turns a query's text into an immutable syntax tree. GRAMMAR.md has the grammar."""

from pynori.rql.format import format_expression, format_query
from pynori.rql.parser import parse

__all__ = ["format_expression", "format_query", "parse"]
