"""Finds the names of the variables and attributes that a function *consults*, so that its results may depend on them.

Every use counts, with two exceptions. *Bookkeeping* only updates the variable, logs it or raises. A *cache* is filled
only after a miss, with a value that is computed from the key. It is read only by key, and its values are not changed.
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
_REMOVALS: Final = frozenset(("pop", "popitem", "popleft", "remove", "clear", "subtract"))
_MUTATORS: Final = _UPDATES | _REMOVALS | {"setdefault", "insert", "appendleft", "reverse"}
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
    for node in _parse(code):
        if isinstance(node, ast.FunctionDef):
            return frozenset(name for name in mentioned_names(code) if not _is_excepted(name, node, code))
    uses = (use for use, following in pairwise(_instructions(code)) if _UPDATES.isdisjoint(_names_in(following)))
    return frozenset(name for use in uses for name in _names_in(use))


def _parse(code: CodeType) -> list[ast.FunctionDef | ast.Lambda]:
    """Return the definitions with a function's name in its source lines, or none if Python cannot find those."""
    try:
        source = inspect.getsource(code)
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except OSError, SyntaxError:
        return []
    functions = (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.Lambda))
    return [node for node in functions if getattr(node, "name", "<lambda>") == code.co_name]


@lru_cache(1_024)
def makes_container(code: CodeType) -> bool:
    """Return whether a function only makes an empty container or an iterator, which is of no use unless it changes."""
    match _parse(code):
        case [ast.Lambda(body=result)] | [ast.FunctionDef(body=[ast.Return(ast.expr() as result)])]:
            spelling = ast.unparse(result).removeprefix("collections.").removeprefix("itertools.")
            is_empty = spelling in ("[]", "{}", "list()", "dict()", "set()", "deque()", "Counter()")
            return is_empty or spelling.startswith(("iter(", "cycle(", "count()", "count(1)"))
    return bool(code.co_flags & inspect.CO_GENERATOR)


@lru_cache(1_024)
def changed_results(code: CodeType) -> frozenset[str]:
    """Return each name for which a function changes the result of `name(...)`, `name[...]` or `name.get(...)`."""
    nodes = [node for function in _parse(code) for node in ast.walk(function)]
    assignments = sorted((node for node in nodes if isinstance(node, ast.Assign)), key=lambda node: node.lineno)
    names: set[str | None] = set()
    for node in nodes:
        match node:
            case ast.Call(ast.Attribute(changed, method)) if method in _MUTATORS:
                names |= _sources_of(changed, assignments)
            case ast.Call(ast.Name("next"), [changed, *_]):
                names |= _sources_of(changed, assignments)
            case ast.Subscript(changed) | ast.Attribute(changed) if type(node.ctx) is not ast.Load:
                names |= _sources_of(changed, assignments)
    return frozenset(filter(None, names))


def _sources_of(value: ast.expr, assignments: list[ast.Assign]) -> set[str | None]:
    """Return the names of the functions and containers from which a value was taken, also through local variables."""
    match value:
        case ast.Subscript(slice=ast.Slice()):
            return set()
        case ast.Subscript(container) | ast.Call(ast.Attribute(container, "get")):
            return {_name_of(container)} | _sources_of(container, assignments)
        case ast.Call(function):
            return {_name_of(function)}
        case ast.Attribute(owner):
            return _sources_of(owner, assignments)
        case ast.Name(name):
            for index, assignment in reversed(list(enumerate(assignments))):
                if assignment.lineno <= value.lineno and name in map(_name_of, assignment.targets):
                    aliases = [assignment.value, *(part for part in assignment.targets if _name_of(part) != name)]
                    aliases += [other.targets[0] for other in assignments if _name_of(other.value) == name]
                    return {source for alias in aliases for source in _sources_of(alias, assignments[:index])}
    return set()


def _is_excepted(name: str, function: ast.FunctionDef, code: CodeType) -> bool:
    nodes = [node for statement in function.body for node in ast.walk(statement)]
    uses = {node for node in nodes if _name_of(node) == name}
    blocks = [getattr(node, field, None) for node in (function, *nodes) for field in ("body", "orelse")]
    pairs = [pair for block in blocks if isinstance(block, list) for pair in pairwise([None, *block])]
    fills = [fill for previous, statement in pairs for fill in _find_fill(previous, statement, name, code)]
    excepted: set[ast.AST | None]
    if fills and name not in changed_results(code):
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


def _find_fill(previous: ast.AST | None, statement: ast.AST | None, name: str, code: CodeType) -> list[ast.AST]:
    """Return the lookup in a cache and the assignments after a miss, if that is all that a statement does."""
    result = None  # the variable that gets the value, with or without a miss
    match previous, statement:
        case _, ast.If(ast.Compare(key, [ast.NotIn()], [cache]), body, []):
            pass
        case (
            ast.Assign([ast.Name() as variable], ast.Call(ast.Attribute(cache, "get"), [key])),
            ast.If(test, body, []),
        ) if ast.unparse(test) in (f"{variable.id} is None", f"not {variable.id}"):
            result = variable.id
        case _, ast.Try([ast.Assign([ast.Name() as variable], ast.Subscript(cache, key))], [handler], [], []):
            result = variable.id
            body = handler.body
        case _:
            return []
    match body:
        case [ast.Assign(targets, value)]:
            pass
        case [ast.Assign([first], value), ast.Assign([second], copied)] if ast.unparse(first) == ast.unparse(copied):
            targets = [first, second]
        case _:
            return []
    entry = ast.unparse(ast.Subscript(cache, key, ast.Store()))
    is_fill = _name_of(cache) == name and set(map(ast.unparse, targets)) == {entry, result or entry}
    inputs = _inputs_besides(value, ast.dump(key)) - {"self"}
    is_from_key = inputs.isdisjoint((name, *code.co_varnames, *code.co_cellvars)) and ast.dump(key) in ast.dump(value)
    return [cache, *body] if is_fill and is_from_key else []


def _inputs_besides(node: ast.AST, key: str) -> set[str | None]:
    """Return the names in an expression, except for those within the key."""
    if ast.dump(node) == key:
        return set()
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):  # A method's name is not a variable.
        node = ast.Call(node.func.value, node.args, node.keywords)
    return {_name_of(node)}.union(*(_inputs_besides(child, key) for child in ast.iter_child_nodes(node)))
