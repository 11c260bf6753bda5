"""Follows the pages of the guide that a reader types into a terminal, and compares the results that they show."""

import re
from pathlib import Path

import pytest

from tests.api.test_guide import EXAMPLE
from tests.ports import free_port
from tests.system.e2e.test_manual import SERVE, page, perform

FLASK = re.compile(r"^flask run --port (\d+)", re.MULTILINE)
SAMPLE_SERVER = "```sh\npynori serve --url http://127.0.0.1:8080 --sample &\n```\n"


@pytest.mark.parametrize("name", ["application", "from-ravendb", "queries"])
def test_the_commands_print_what_the_page_shows(name: str, tmp_path: Path) -> None:
    """A block of Python is a file, whose name is in its first line."""
    ports = {shown: str(free_port()) for shown in ("5000", "8080", "8081", "8082")}
    text = page(name) if SERVE.search(page(name)) else SAMPLE_SERVER + page(name)
    text = re.sub("|".join(ports), lambda port: ports[port[0]], text)
    commands = []
    expected = {}
    for number, (kind, code, shown) in enumerate(EXAMPLE.findall(text)):
        if kind == "python":
            commands.append(f"cat > {code.split()[1]} <<'END'\n{code}END")
        elif shown:
            commands.append(f"{{\n{code}}} > {number}.out")
            expected[f"{number}.out"] = shown.split()
        else:
            commands.append(code)
            commands += [f"ready {url}" for url in SERVE.findall(code)]
            commands += [f"ready http://127.0.0.1:{port}" for port in FLASK.findall(code)]
    perform("\n".join(commands), f"http://127.0.0.1:{ports['8080']}", tmp_path)
    assert expected and {file: (tmp_path / file).read_text().split() for file in expected} == expected
