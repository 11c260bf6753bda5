"""Settings files as editors save them."""

from pathlib import Path

import pytest

from pynori.config.sources import load
from pynori.errors import BadSetting

FILES = {
    "a.json": '{ // mine\n"DataDir": "/a//Köln,}", /* b */\n"Logs": {"MinLevel": "warn",},\n"Logs": {}}\n',
    "a.TOML": '# mine\nDataDir = "/a//Köln,}"\n[Logs]\nMinLevel = "warn"\n',
}


@pytest.mark.parametrize("name", FILES)
def test_encodings_comments_and_line_ends(tmp_path: Path, name: str) -> None:
    """They make no difference. A code page, which could misspell a path, is refused with its line."""
    file = tmp_path / name
    for encoding, newline in (("utf-8", "\r"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-32", "\n")):
        file.write_text(FILES[name], encoding=encoding, newline=newline)
        settings = load(["--settings", str(file)], {}).settings
        assert (settings.data_dir, settings.log_level) == (Path("/a/Köln,}"), "warn")
    file.write_text(FILES[name], encoding="cp1252")
    with pytest.raises(BadSetting, match="line 2 is not UTF-8"):
        load(["--settings", str(file)], {})
