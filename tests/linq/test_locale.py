"""The locale of the program that embeds a database changes no value of an index."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import locale
from pynori_core.encoding import Document
from pynori.linq.lower import parse_map
locale.setlocale(locale.LC_NUMERIC, "comma")
assert locale.localeconv()["decimal_point"] == ","
values = 'double.Parse("1.5"), double.Parse("2.5e1"), (1.25).ToString("F1"), (decimal) 0.75 * 2'
print(parse_map(f"docs.Select(d => new {{ a = new[] {{ {values} }} }})").program.run(Document.from_python({})))
"""


def test_a_decimal_comma_changes_nothing(tmp_path: Path) -> None:
    """The test compiles a locale of its own, since few machines have a German one."""
    (tmp_path / "source").write_text('LC_NUMERIC\ndecimal_point ","\nthousands_sep "."\ngrouping 3\nEND LC_NUMERIC\n')
    characters = "".join(f"<U{code:04X}> \\x{code:02x}\n" for code in range(128))
    (tmp_path / "ascii").write_text(f"<code_set_name> ASCII\nCHARMAP\n{characters}END CHARMAP\n")
    if shutil.which("localedef"):
        subprocess.run(
            ["localedef", "-c", "-i", "./source", "-f", "./ascii", "./comma"], cwd=tmp_path, capture_output=True
        )
    if not (tmp_path / "comma" / "LC_NUMERIC").exists():
        pytest.skip("NOT CHECKED: localedef cannot compile a locale here")
    environment = {**os.environ, "LOCPATH": str(tmp_path)}
    ran = subprocess.run([sys.executable, "-c", PROGRAM], env=environment, capture_output=True, text=True)
    assert ran.stdout.strip() == "[{'a': [1.5, 25.0, '1.2', 1.5]}]", ran.stderr
