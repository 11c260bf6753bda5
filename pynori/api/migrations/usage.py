"""Finds the names of the variables and attributes that a function *consults*, so that its results may depend on them.

Every use counts, with two exceptions. *Bookkeeping* only updates the variable, logs it or raises. A *cache* is filled
only by `if key not in cache: cache[key] = ...` with a value that is computed from the key, and read only by key.
"""

from __future__ import annotations

import ast
import dis
import inspect
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from types import CodeType
from typing import Final

_UPDATES: Final = frozenset(("append", "add", "extend", "update", "discard"))
_OUTPUTS: Final = frozenset(("print", "debug", "info", "warning", "error", "log", "echo"))
_PURE_CALLS: Final = frozenset(("len", "dict", "list", "str", "repr", "min", "max", "get", "copy", "deepcopy"))


def _instructions(code: CodeType) -> Iterator[dis.Instruction]:
    yield from dis.get_instructions(code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _instructions(constant)


def _names_in(instruction: dis.Instruction) -> tuple[str, ...]:
    if instruction.opcode not in (*dis.hasname, *dis.haslocal, *dis.hasfree):
        return ()
    return instruction.argval if isinstance(instruction.argval, tuple) else (instruction.argval,)


@lru_cache(1_024)
def mentioned_names(code: CodeType) -> frozenset[str]:
    """Return the names of all variables and attributes in a function, including its inner functions."""
    return frozenset(name for instruction in _instructions(code) for name in _names_in(instruction))


@lru_cache(1_024)
def global_names(code: CodeType) -> frozenset[str]:
    """Return the names of the globals that a function reads."""
    return frozenset(load.argval for load in _instructions(code) if load.opname == "LOAD_GLOBAL")


@lru_cache(1_024)
def consulted_names(code: CodeType) -> frozenset[str]:
    """Return the names that a function consults. Without its source, only calls such as `append` are excepted."""
    try:
        source = inspect.getsource(code)
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except (OSError, SyntaxError):
        tree = ast.parse("")
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef) and node.name == code.co_name:
            return frozenset(name for name in mentioned_names(code) if not _is_excepted(name, node, code))
    uses = (use for use, following in pairwise(_instructions(code)) if _UPDATES.isdisjoint(_names_in(following)))
    return frozenset(name for use in uses for name in _names_in(use))


def _is_excepted(name: str, function: ast.FunctionDef, code: CodeType) -> bool:
    nodes = [node for statement in function.body for node in ast.walk(statement)]
    uses = {node for node in nodes if _name_of(node) == name}
    fills = [node for node in nodes if _fills_cache(node, name, code)]
    excepted: set[ast.AST | None]
    if fills:
        excepted = {part for fill in fills for part in ast.walk(fill)}
        excepted |= {node.value for node in nodes if isinstance(node, ast.Subscript) and type(node.ctx) is ast.Load}
    else:
        excepted = {part for node in nodes if _is_bookkeeping(node, name) for part in ast.walk(node)}
        excepted |= set(map(_updated_by, nodes))
    return bool(uses) and uses <= excepted


def _name_of(node: ast.AST | None) -> str | None:
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else None


def _updated_by(statement: ast.AST) -> ast.expr | None:
    """Return the variable that a statement assigns or adds to, or None."""
    match statement:
        case ast.Assign(targets=[target]) | ast.AugAssign(target=target):
            pass
        case ast.Expr(ast.Call(ast.Attribute(target, method))) if method in _UPDATES:
            pass
        case _:
            return None
    while isinstance(target, ast.Subscript):
        target = target.value
    return target


def _is_bookkeeping(statement: ast.AST, name: str) -> bool:
    match statement:
        case ast.Raise():
            return True
        case ast.If(test, body, orelse):
            return _is_pure(test) and all(_is_bookkeeping(inner, name) for inner in body + orelse)
        case ast.Expr(ast.Call(function, arguments)):
            is_harmless = _name_of(function) in _OUTPUTS or _name_of(_updated_by(statement)) == name
            return is_harmless and all(map(_is_pure, arguments))
    return _name_of(_updated_by(statement)) == name and _is_pure(statement)


def _is_pure(tree: ast.AST) -> bool:
    return not any(
        isinstance(node, ast.NamedExpr) or (isinstance(node, ast.Call) and _name_of(node.func) not in _PURE_CALLS)
        for node in ast.walk(tree)
    )


def _fills_cache(statement: ast.AST, name: str, code: CodeType) -> bool:
    match statement:
        case ast.If(ast.Compare(key, [ast.NotIn()], [cache]), [ast.Assign([ast.Subscript(target)], value)], []):
            inputs = _inputs_besides(value, ast.dump(key)) - {"self"}
            is_from_key = inputs.isdisjoint((name, *code.co_varnames, *code.co_cellvars))
            has_key = ast.dump(key) in ast.dump(value)
            return _name_of(cache) == _name_of(target) == name and is_from_key and has_key
    return False


def _inputs_besides(node: ast.AST, key: str) -> set[str | None]:
    """Return the names in an expression, except for those within the key."""
    if ast.dump(node) == key:
        return set()
    return {_name_of(node)}.union(*(_inputs_besides(child, key) for child in ast.iter_child_nodes(node)))
