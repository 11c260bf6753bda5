"""The fixtures for applications, and the reference page that this package generates."""

import os
import sys
import tomllib
from pathlib import Path

from pynori.testing import reference
from tests.embed.compile import ROOT, run


def test_the_reference_is_that_of_the_docstrings() -> None:
    """After a change: python -m pynori.testing.reference > docs/python-reference.md"""
    assert (ROOT / "docs/python-reference.md").read_text() == reference.page()
    assert (ROOT / "docs/asyncio-reference.md").read_text() == reference.asyncio_page()
    assert (ROOT / "docs/expressions-reference.md").read_text() == reference.expressions_page()


def test_the_fixtures_leave_nothing(tmp_path: Path) -> None:
    """The tests of the sample pass with the plugin that the package names, without a warning and without a file."""
    (plugin,) = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"].values()
    done = run(
        "env", f"TMPDIR={tmp_path}", f"XDG_CACHE_HOME={tmp_path}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", sys.executable,
        "-B", "-m", "pytest", "-c", os.devnull, "-p", plugin, "-p", "no:cacheprovider", str(ROOT / "examples/chores"),
        directory=tmp_path,
    )  # fmt: skip
    assert "3 passed in" in done.stdout and not done.stderr, done.stdout + done.stderr
    assert list(tmp_path.iterdir()) == []
