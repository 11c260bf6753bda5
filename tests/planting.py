"""Plant a bug in a Python module while it is imported; the file stays as it is.

Tables give each bug its module and edits. A process of its own plants it and runs what must find it. `test_planting`
checks that every edit still fits its source. A bug in a part of an extension has to be built, by the `Copy` of
tests/robustness/mutants, which also has the bugs of the storage engine.
"""

from __future__ import annotations

import subprocess
import sys
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent


class Mutant(NamedTuple):
    """A planted bug: a module, and edits that each replace one piece of its source, as pairs (old, new).

    missed: why the table's own search does not find the bug, and which test does. It is empty if the search must
    find it.

    test: the pytest id of the test that must fail, in a table that names one for each bug.
    """

    module: str
    edits: tuple[tuple[str, str], ...]
    missed: str = ""
    test: str = ""

    @property
    def is_compiled(self) -> bool:
        return self.module.startswith("pynori_core.")

    @property
    def path(self) -> Path:
        name = self.module.replace(".", "/")
        return ROOT / (f"ext/{name}.pyx" if self.is_compiled else f"{name}.py")

    def source(self) -> str:
        """The module's source with the bug. Raises: AssertionError when an edit does not fit it once."""
        source = self.path.read_text()
        for old, new in self.edits:
            assert source.count(old) == 1, f"{old!r} is not in {self.path} once"
            source = source.replace(old, new)
        return source


def one(module: str, old: str, new: str, missed: str = "") -> Mutant:
    """Return a mutant that consists of a single edit."""
    return Mutant(module, ((old, new),), missed)


class _Loader(SourceFileLoader):
    """Loads the module with its bug."""

    def __init__(self, mutant: Mutant) -> None:
        super().__init__(mutant.module, str(mutant.path))
        self._mutant = mutant

    def get_code(self, fullname: str) -> object:
        return compile(self._mutant.source(), self.path, "exec")


class _Finder:
    """Finds the module that has the bug before anybody else does."""

    def __init__(self, mutant: Mutant) -> None:
        self._mutant = mutant

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        if name != self._mutant.module:
            return None
        return spec_from_file_location(name, str(self._mutant.path), loader=_Loader(self._mutant))


def plant(mutant: Mutant) -> None:
    """Make this process import the mutant's module with its bug. The module must not have been imported yet."""
    assert mutant.module not in sys.modules
    sys.meta_path.insert(0, _Finder(mutant))


def ask(tool: str, *words: str, seconds: float) -> str | None:
    """Run `python -m tool words` and return the last line of its output, or None if it takes more than `seconds`."""
    command = [sys.executable, "-m", tool, *words]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=seconds, cwd=ROOT, check=False)
    except subprocess.TimeoutExpired:
        return None
    return (done.stdout.strip() or done.stderr.strip()).split("\n")[-1]
