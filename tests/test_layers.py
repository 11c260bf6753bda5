"""Checks that every import and cimport respects the layers of ARCHITECTURE.md, and that no imports form a cycle.

The layers are read from the two tables of that page, one for the engine's modules and one for the server's packages.
If code needs something from a higher layer, that thing usually belongs in a lower one.
"""

import graphlib
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.sources import imports_of

ROOT = Path(__file__).resolve().parent.parent
ENGINE = ROOT / "ext" / "pynori_core"
SERVER = ROOT / "pynori"
# Standard modules that Raft and SWIM must not import, because their results do not depend on their input alone.
IMPURE = {"time", "datetime", "random", "secrets", "socket", "select", "asyncio", "threading", "os", "sys", "uuid"}
# Libraries that are reserved for two packages. The table names those that are reserved for one.
SHARED_LIBRARIES = {"httptools": {"http", "runtime"}, "pyarrow": {"api", "documents", "etl", "importer"}}


class Layers(NamedTuple):
    """The rules of one table of ARCHITECTURE.md."""

    may_use: dict[str, set[str]]  # for each module or package, the others that it may import
    library_owners: dict[str, set[str]]  # for each reserved library, the packages that may import it


def quoted_names(cell: str) -> list[str]:
    return re.findall(r"`(\w+)`", cell)


def read_layers(first_heading: str) -> Layers:
    """Read the table whose first column has this heading.

    A row names the members of a layer, and then what they must not use of the rows before. An optional third cell
    reserves libraries, as in "`sql`: psycopg, pymysql; `js`: quickjs", or without a name for the row's first member.
    """
    page = (ROOT / "ARCHITECTURE.md").read_text()
    table = page.partition(f"| {first_heading} |")[2].partition("\n\n")[0]
    may_use: dict[str, set[str]] = {}
    library_owners = dict(SHARED_LIBRARIES)
    lower_layers: set[str] = set()
    rows = table.splitlines()[2:]
    for row in rows:
        cells = [cell.strip() for cell in row.strip("|").split("|")]
        members = quoted_names(cells[0])
        for member in members:
            may_use[member] = lower_layers - set(quoted_names(cells[1]))
        lower_layers.update(members)
        if len(cells) > 2 and cells[2]:
            for reservation in cells[2].split(";"):
                owner, _, libraries = reservation.rpartition(":")
                for library in libraries.split(","):
                    library_owners[library.strip()] = {owner.strip(" `") or members[0]}
    assert may_use, f"ARCHITECTURE.md has no table of {first_heading}"
    return Layers(may_use, library_owners)


# ---- the engine


def engine_sources() -> Iterator[tuple[str, Path]]:
    """Yield each .pyx and .pxd with the name of its module, except top-level .pxd files without a .pyx."""
    for path in sorted(ENGINE.rglob("*.p[yx][xd]")):
        if path.parent != ENGINE:
            yield path.parent.name, path
        elif path.with_suffix(".pyx").exists():
            yield path.stem, path


def test_engine_modules_use_lower_layers_only() -> None:
    """Each import and cimport of the engine, at any indentation, names a module that the table allows."""
    may_use = read_layers("modules of the engine").may_use
    violations = []
    for module, path in engine_sources():
        assert module in may_use, f"{path.relative_to(ROOT)} is in no layer: give it a place in ARCHITECTURE.md"
        for number, line in enumerate(path.read_text().splitlines(), 1):
            match = re.match(r"\s*(?:from|c?import)\s+(pynori\w*)(?:\.(\w+))?", line)
            if match and (match[1] != "pynori_core" or match[2] not in may_use[module]):
                violations.append(f"{path.relative_to(ROOT)}:{number} uses {match[1]}.{match[2]}")
    assert not violations, "\n".join(violations)


def strip_comments_and_strings(source: str) -> str:
    """Return Cython source without comments and string literals. The expressions inside f-strings stay."""

    def expressions_of(f_string: re.Match[str]) -> str:
        return " ".join(re.findall(r"\{([^{}]*)\}", f_string[1]))

    source = re.sub(r'"""(?:.|\n)*?"""', "", source)
    source = re.sub(r'\bf("(?:\\.|[^"\\\n])*")', expressions_of, source)
    source = re.sub(r"\"(?:\\.|[^\"\\\n])*\"", "", source)
    return re.sub(r"#.*", "", source)


def declared_names(header: Path) -> set[str]:
    """Return the functions and types that a .pxd declares at its top level. A file that does not exist has none."""
    if not header.exists():
        return set()
    source = header.read_text()
    code = strip_comments_and_strings(source)
    functions = re.findall(r"^cdef (?!extern|enum|struct|packed|class)[^\n(]*?(\w+)\(", code, re.MULTILINE)
    types = re.findall(r"^cdef (?:packed )?(?:struct|class|enum) (\w+)", source, re.MULTILINE)
    return {*functions, *types}


def used_names(path: Path) -> set[str]:
    """Return the functions that a .pyx calls and the types that it mentions."""
    code = strip_comments_and_strings(path.read_text())
    functions = re.findall(r"(?<![.\w])(\w+)\(", code)
    types = re.findall(r"\b[A-Z]\w+", code)
    return {*functions, *types}


def test_files_of_an_engine_module_use_earlier_files_only() -> None:
    """A file uses nothing from a file that its module's `__init__.pyx` includes later, so no two need each other."""
    violations = []
    for listing in sorted(ENGINE.glob("*/__init__.pyx")):
        folder = listing.parent
        parts = re.findall(r'^include "(\w+)\.pyx"', listing.read_text(), re.MULTILINE)
        declarations = {part: declared_names(folder / f"{part}.pxd") for part in parts}
        for position, part in enumerate(parts):
            used = used_names(folder / f"{part}.pyx")
            for later_part in parts[position + 1 :]:
                used_too_early = sorted(used & declarations[later_part])
                if used_too_early:
                    violations.append(f"{folder.name}/{part}.pyx uses {', '.join(used_too_early)} of {later_part}")
    assert not violations, "\n".join(violations)


# ---- the server


def module_name(path: Path) -> str:
    return ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")


def package_of(module: str) -> str:
    """Return the package to whose layer a module of Pynori belongs, or "" for `pynori` itself.

    `pynori.upgrade.NAME` belongs to the package NAME if there is one, and otherwise to `runtime`.
    """
    _, package, name, *_ = [*module.split("."), "", ""]
    if package != "upgrade":
        return package
    return name if name and (SERVER / name).is_dir() else "runtime"


def test_server_packages_use_lower_layers_only() -> None:
    """Imports are absolute and name a package that the table allows, and only its owners import a reserved library."""
    may_use, library_owners = read_layers("packages of the server")
    violations = []
    for path in sorted(SERVER.rglob("*.py")):
        package = package_of(module_name(path))
        if package in ("", "__main__"):
            continue
        assert package in may_use, f"pynori/{package} is in no layer: give it a place in ARCHITECTURE.md"
        for imported in imports_of(path):
            place = f"{path.relative_to(ROOT)}:{imported.line}"
            assert not imported.is_relative, f"{place}: write imports in full"
            library = imported.module.partition(".")[0]
            if library in library_owners and package not in library_owners[library]:
                owners = " and ".join(sorted(library_owners[library]))
                violations.append(f"{place} imports {library}, which belongs to {owners}")
            if library != "pynori":
                continue
            modules = [imported.module]
            if imported.module == "pynori.upgrade":
                modules = [f"pynori.upgrade.{name}" for name in imported.names]
            for other_package in set(map(package_of, modules)) - {"", package, *may_use[package]}:
                violations.append(f"{place} ({package}) imports {other_package}")
    assert not violations, "\n".join(violations)


def import_graph(*folders: Path) -> dict[str, set[str]]:
    """Return, for each module of the package in the first folder, the other modules of that package that it imports.

    Modules of the package are also looked for in the other folders.
    """
    modules = {module_name(path): path for folder in folders for path in folder.rglob("*.py")}
    paths = {module: path for module, path in modules.items() if package_of(module) == folders[0].name}
    graph: dict[str, set[str]] = {}
    for module, path in paths.items():
        dependencies = set()
        for imported in imports_of(path):
            if not imported.names:
                dependencies.add(imported.module)
            for name in imported.names:
                # `from a import b` depends on the module a.b if there is one, and otherwise on a.
                submodule = f"{imported.module}.{name}"
                dependencies.add(submodule if submodule in paths else imported.module)
        graph[module] = (dependencies & paths.keys()) - {module}
    return graph


def test_modules_of_a_package_form_no_cycle() -> None:
    """What several modules need belongs in a module that imports none of them."""
    cycles = []
    for package in sorted(path for path in SERVER.iterdir() if path.is_dir()):
        try:
            graphlib.TopologicalSorter(import_graph(package, SERVER / "upgrade")).prepare()
        except graphlib.CycleError as error:
            cycles.append(f"{package.name}: {' -> '.join(reversed(error.args[1]))}")
    assert not cycles, "\n".join(cycles)


@pytest.mark.parametrize("package", ["cluster", "http", "queries", "runtime", "server"])
def test_subpackages_form_no_cycle(package: str) -> None:
    """There is no cycle either when each subpackage of these large packages counts as one module."""
    subpackages = {path.name for path in (SERVER / package).iterdir() if path.is_dir()}

    def unit_of(module: str) -> str:
        """Return the subpackage that holds a module, or the module itself if it is in none."""
        parts = module.split(".")
        return ".".join(parts[:3]) if len(parts) > 2 and parts[2] in subpackages else module

    graph: dict[str, set[str]] = {}
    for module, dependencies in import_graph(SERVER / package).items():
        unit = unit_of(module)
        other_units = set(map(unit_of, dependencies)) - {unit}
        graph.setdefault(unit, set()).update(other_units)
    graphlib.TopologicalSorter(graph).prepare()  # raises CycleError


def test_raft_and_swim_are_pure() -> None:
    """They import only their own modules, and standard modules that have no access to time, randomness or I/O."""
    cluster = SERVER / "cluster"
    paths_by_own_module = {
        "pynori.cluster.raft": sorted((cluster / "raft").glob("*.py")),
        "pynori.cluster.membership.swim_types": sorted((cluster / "membership").glob("swim*.py")),
    }
    pure_libraries = sys.stdlib_module_names - IMPURE
    violations = []
    for own_module, paths in paths_by_own_module.items():
        assert paths
        for path in paths:
            for imported in imports_of(path):
                is_own = imported.module == own_module or imported.module.startswith(own_module + ".")
                if not is_own and imported.module.partition(".")[0] not in pure_libraries:
                    violations.append(f"{path.relative_to(ROOT)}:{imported.line} imports {imported.module}")
    assert not violations, "\n".join(violations)
