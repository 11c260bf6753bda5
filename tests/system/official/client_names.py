"""Reads from the sources of the official Python and Node clients which fields and query-string parameters they send."""

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

PARAMETERS = "query string"  # takes the place of a class for the parameters of all requests
_PARAMETER = re.compile(r"(?:[?&]|(?=raft-request-id))([A-Za-z][\w-]*)=")  # That one is appended by a function.
_COMMENT = re.compile(r"/\*.*?\*/", re.DOTALL)
_DECLARATION = re.compile(
    r"^export (?:declare |abstract )*(?:interface|class) (\w+)(?:<[^{]*?>)?(?: extends (\w+))?[^{]*\{$(.*?)^\}",
    re.DOTALL | re.MULTILINE,
)
_PROPERTY = re.compile(r"^    (?:readonly )?([a-z]\w*)\??:", re.MULTILINE)

Names = dict[str, set[str]]  # by class


def python_names(package: Path) -> Names:
    """Return the keys that the `to_json` of each class writes, and the parameters."""
    names: Names = defaultdict(set)
    parents = {}
    for path in package.rglob("*.py"):
        if "tests" in path.relative_to(package).parts:
            continue
        source = path.read_text("utf-8-sig")
        names[PARAMETERS].update(_PARAMETER.findall(source))
        for node in ast.parse(source).body:
            if isinstance(node, ast.ClassDef):
                names[node.name].update(_written_keys(node))
                parents[node.name] = ast.unparse(node.bases[0]).partition("[")[0] if node.bases else ""
    return _with_inherited(names, parents)


def _written_keys(definition: ast.ClassDef) -> Iterator[str]:
    """Yield the capitalized strings in `to_json`, which are keys of literals or of assignments."""
    for method in definition.body:
        if isinstance(method, ast.FunctionDef) and method.name == "to_json":
            values = (node.value for node in ast.walk(method) if isinstance(node, ast.Constant))
            yield from (value for value in values if isinstance(value, str) and re.fullmatch(r"[A-Z]\w*", value))


def node_names(package: Path) -> Names:
    """Return the properties of each interface and class as they are spelt in JSON, and the parameters."""
    names: Names = defaultdict(set)
    parents = {}
    folder = package / "dist/commonjs"
    for path in folder.rglob("*.js"):
        names[PARAMETERS].update(_PARAMETER.findall(_COMMENT.sub("", path.read_text())))
    for path in folder.rglob("*.d.ts"):
        for class_name, parent, body in _DECLARATION.findall(path.read_text()):
            names[class_name].update(name[0].upper() + name[1:] for name in _PROPERTY.findall(body))
            parents[class_name] = parent
    return _with_inherited(names, parents)


def _with_inherited(names: Names, parents: dict[str, str]) -> Names:
    for class_name, parent in parents.items():
        while parent in parents and parent != parents[parent]:
            names[class_name] |= names[parent]
            parent = parents[parent]
    return names
