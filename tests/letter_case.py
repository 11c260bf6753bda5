"""Finds the uses of `str.lower` whose result may depend on the version of Python."""

import ast


def find_lowerings(tree):
    """Return each `x.lower()` and `str.lower`, unless `x` is a keyword or the result is only compared with keywords."""
    harmless = set()
    for node in ast.walk(tree):
        match node:
            case ast.Compare(left, [ast.Eq() | ast.NotEq() | ast.In() | ast.NotIn()], [right]) if _is_keyword(right):
                harmless.add(left)
            case ast.Compare(left, [ast.In() | ast.NotIn()], [right]) if _is_keyword(left):
                harmless.add(right)
            case ast.Call(ast.Attribute(text, "startswith" | "endswith"), [affix]) if _is_keyword(affix):
                harmless.add(text)
            case ast.Call(ast.Attribute(table, "get"), [key, *_]) | ast.Subscript(table, key) if _is_keyword(table):
                harmless.add(key)
    return [node for node in ast.walk(tree) if node not in harmless and _is_lowering(node)]


def _is_lowering(node):
    match node:
        case ast.Call(ast.Attribute(text, "lower"), [], []):
            return not _is_keyword(text)
        case ast.Attribute(ast.Name("str"), "lower"):
            return True
    return False


def _is_keyword(node):
    """Return whether an expression is made of literals and constants, which are in ASCII."""
    match node:
        case ast.Name(name):
            return name.isupper()
        case ast.Tuple(items) | ast.Set(items):
            return all(map(_is_keyword, items))
        case ast.Call(ast.Attribute(text, "lower"), []):
            return _is_keyword(text)
    return isinstance(node, ast.Constant)
