"""Imports and cimports go down the floors only; this test names each line that goes up or sideways.

The floors are the two tables of ARCHITECTURE.md. What needs something from above has found a struct that belongs lower.
"""

import ast
import graphlib
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

ROOT = Path(__file__).resolve().parent.parent
CORE = ROOT / "ext" / "pynori_core"
SERVER = ROOT / "pynori"
# What the raft core and SWIM may not even take from the standard library: whatever is not a function of its input.
IMPURE = {"time", "datetime", "random", "secrets", "socket", "select", "asyncio", "threading", "os", "sys", "uuid"}
SHARED_LIBRARIES = {"httptools": {"http", "runtime"}, "pyarrow": {"api", "etl"}}


class Floors(NamedTuple):
    """One table: what each name may use, and which names have libraries of their own."""

    may_use: dict[str, set[str]]
    owners: dict[str, set[str]]


def floors(title: str) -> Floors:
    """The table whose first heading is `title`."""
    text = (ROOT / "ARCHITECTURE.md").read_text()
    table = text.partition(f"| {title} |")[2].partition("\n\n")[0]
    may_use: dict[str, set[str]] = {}
    owners = dict(SHARED_LIBRARIES)
    below: set[str] = set()
    for row in table.splitlines()[2:]:
        cells = [cell.strip() for cell in row.strip("|").split("|")]
        names = re.findall(r"`(\w+)`", cells[0])
        for name in names:
            may_use[name] = below - set(re.findall(r"`(\w+)`", cells[1]))
        for each in cells[2].split(";") if len(cells) > 2 and cells[2] else ():
            owner, _, libraries = each.rpartition(":")
            for library in libraries.split(","):
                owners[library.strip()] = {owner.strip(" `") or names[0]}
        below = below.union(names)
    assert may_use, f"ARCHITECTURE.md has no table of {title}"
    return Floors(may_use, owners)


def core_sources() -> Iterator[tuple[str, Path]]:
    """(room, file) of each .pyx and .pxd; those that only keep a released name are left out."""
    for path in sorted(CORE.rglob("*.p[yx][xd]")):
        if path.parent != CORE:
            yield path.parent.name, path
        elif path.with_suffix(".pyx").exists():
            yield path.stem, path


def test_engine_rooms_use_lower_floors_only() -> None:
    """Each import and cimport of the engine, in declarations and in bodies, goes to a room that may be used."""
    may_use = floors("modules of the engine").may_use
    wrong = []
    for room, path in core_sources():
        assert room in may_use, f"{path.relative_to(ROOT)} stands on no floor: give it a place in ARCHITECTURE.md"
        for number, line in enumerate(path.read_text().splitlines(), 1):
            match = re.match(r"\s*(?:from|c?import)\s+(pynori\w*)(?:\.(\w+))?", line)
            if match and (match[1] != "pynori_core" or match[2] not in may_use[room]):
                wrong.append(f"{path.relative_to(ROOT)}:{number} uses {match[1]}.{match[2]}")
    assert not wrong, "\n".join(wrong)


def bare(text: str) -> str:
    """Cython source without comments and texts, but for what f-strings compute."""
    text = re.sub(r'"""(?:.|\n)*?"""', "", text)
    text = re.sub(r'\bf("(?:\\.|[^"\\\n])*")', lambda match: " ".join(re.findall(r"\{([^{}]*)\}", match[1])), text)
    return re.sub(r"#.*", "", re.sub(r"\"(?:\\.|[^\"\\\n])*\"", "", text))


def declared(text: str) -> set[str]:
    """Functions, structs and classes that a .pxd declares at its own level."""
    functions = re.findall(r"^cdef (?!extern|enum|struct|packed|class)[^\n(]*?(\w+)\(", bare(text), re.MULTILINE)
    return {*functions, *re.findall(r"^cdef (?:packed )?(?:struct|class|enum) (\w+)", text, re.MULTILINE)}


def test_parts_of_a_room_use_those_above() -> None:
    """A part names nothing that a later one declares, so no two of them need each other."""
    wrong = []
    for listing in sorted(CORE.glob("*/__init__.pyx")):
        parts = re.findall(r'^include "(\w+)\.pyx"', listing.read_text(), re.MULTILINE)
        headers = [listing.with_name(f"{part}.pxd") for part in parts]
        known = [declared(path.read_text()) if path.exists() else set() for path in headers]
        for index, part in enumerate(parts):
            body = bare(listing.with_name(f"{part}.pyx").read_text())
            used = {*re.findall(r"(?<![.\w])(\w+)\(", body), *re.findall(r"\b[A-Z]\w+", body)}  # called; types
            for later, names in zip(parts[index + 1 :], known[index + 1 :], strict=True):
                if used & names:
                    wrong.append(f"{listing.parent.name}/{part}.pyx uses {', '.join(sorted(used & names))} of {later}")
    assert not wrong, "\n".join(wrong)


def server_imports(path: Path) -> list[tuple[int, str]]:
    """(line, dotted module) of every import of a Python file, those inside functions included."""
    found: list[tuple[int, str]] = []
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found += [(node.lineno, alias.name) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}:{node.lineno}: write imports in full"
            found.append((node.lineno, node.module or ""))
    return found


def test_server_packages_use_lower_floors_only() -> None:
    """Each import between packages of the server goes down, and each fenced library stays in its package."""
    may_use, owners = floors("packages of the server")
    wrong = []
    for path in sorted(SERVER.rglob("*.py")):
        package = path.relative_to(SERVER).parts[0].removesuffix(".py")
        if package in ("__init__", "__main__"):
            continue
        assert package in may_use, f"pynori/{package} stands on no floor: give it a place in ARCHITECTURE.md"
        for line, module in server_imports(path):
            top, _, rest = module.partition(".")
            other = rest.partition(".")[0]
            where = f"{path.relative_to(ROOT)}:{line}"
            if package not in owners.get(top, {package}):
                wrong.append(f"{where} imports {top}, which belongs to {' and '.join(sorted(owners[top]))}")
            if top == "pynori" and other not in ("", package) and other not in may_use[package]:
                wrong.append(f"{where} ({package}) imports {other}")
    assert not wrong, "\n".join(wrong)


def package_imports(package: Path) -> dict[str, set[str]]:
    """By module of a package, the modules of the same package that it imports, type-only imports included."""
    paths = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path
        for path in package.rglob("*.py")
    }
    found: dict[str, set[str]] = {}
    for name, path in paths.items():
        imported = found[name] = set()
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import):
                imported |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                modules = [f"{node.module}.{alias.name}" for alias in node.names]
                imported |= {each if each in paths else str(node.module) for each in modules}
        imported &= paths.keys() - {name}
    return found


def test_no_circles_of_modules() -> None:
    """No modules of a package import each other in a circle: what several need stands in one below them."""
    wrong = []
    for package in sorted(path for path in SERVER.iterdir() if path.is_dir()):
        try:
            graphlib.TopologicalSorter(package_imports(package)).prepare()
        except graphlib.CycleError as error:
            wrong.append(f"{package.name}: {' -> '.join(reversed(error.args[1]))}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("package", ["cluster", "http", "queries", "runtime", "server"])
def test_folders_go_one_way(package: str) -> None:
    """Each folder of these packages counts as one module, and uses only what lies below it."""
    folders = {path.name for path in (SERVER / package).iterdir() if path.is_dir()}

    def folder_of(module: str) -> str:
        parts = module.split(".")
        return ".".join(parts[:3]) if len(parts) > 2 and parts[2] in folders else module

    uses: dict[str, set[str]] = {}
    for module, imported in package_imports(SERVER / package).items():
        own = folder_of(module)
        uses.setdefault(own, set()).update({folder_of(each) for each in imported} - {own})
    graphlib.TopologicalSorter(uses).prepare()


def test_raft_and_swim_are_pure() -> None:
    """They import the standard library and themselves, and nothing that knows time, chance or the world."""
    wrong = []
    cluster = SERVER / "cluster"
    groups = (
        ("pynori.cluster.raft", sorted((cluster / "raft").glob("*.py"))),
        ("pynori.cluster.membership.swim_types", sorted((cluster / "membership").glob("swim*.py"))),
    )
    for own, paths in groups:
        assert paths
        for path in paths:
            for line, module in server_imports(path):
                top = module.split(".")[0]
                is_own = module == own or module.startswith(own + ".")
                if not is_own and (top not in sys.stdlib_module_names or top in IMPURE):
                    wrong.append(f"{path.relative_to(ROOT)}:{line} imports {module}")
    assert not wrong, "\n".join(wrong)
