"""Reads the project's own Python source, for the tests that check its structure and style."""

import ast
import functools
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

# The fields in which a module, a compound statement or one of its clauses keeps nested statements and clauses.
BLOCK_FIELDS = ("body", "orelse", "finalbody", "handlers", "cases")


class Import(NamedTuple):
    """One import. `from a.b import c, d` has the module "a.b" and the names ("c", "d"); `import a.b` has no names."""

    line: int
    module: str
    names: tuple[str, ...] = ()
    is_relative: bool = False


def parse(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"), path)


def statements(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the statements below a node at any depth. This skips expressions, so it is much faster than `ast.walk`."""
    for field in BLOCK_FIELDS:
        for child in getattr(node, field, ()):
            yield child
            yield from statements(child)


@functools.cache
def imports_of(path: Path) -> tuple[Import, ...]:
    """Return all imports of a file, including those inside functions and those that only type checkers see."""
    imports = []
    for statement in statements(parse(path)):
        if isinstance(statement, ast.Import):
            imports += [Import(statement.lineno, alias.name) for alias in statement.names]
        elif isinstance(statement, ast.ImportFrom):
            names = tuple(alias.name for alias in statement.names)
            imports.append(Import(statement.lineno, statement.module or "", names, is_relative=statement.level > 0))
    return tuple(imports)
