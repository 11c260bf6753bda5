"""Runs the first examples of README.md and of docs/documents.md as they are written."""

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
DEFAULT_URL = "http://127.0.0.1:8080"


def test_the_query_of_readme_has_the_answer_that_stands_there(serve, tmp_path: Path) -> None:
    """Its curl lines print its lines of results; the server is healthy, tells metrics, and ends with 0."""
    text = (ROOT / "README.md").read_text(encoding="utf-8")
    commands = re.findall(r"^    (curl .*(?:\n     .*)*)$", text, re.MULTILINE)
    results = re.findall(r'^    (\{"Item".*)$', text, re.MULTILINE)
    assert len(commands) == 1 and len(results) == 2
    with serve("--sample", "--data-dir", str(tmp_path / "data")) as server:
        command = commands[0].replace(DEFAULT_URL, server.url)
        assert server.url in command
        done = subprocess.run(["bash", "-c", command], capture_output=True, text=True, timeout=20)
        assert done.stdout.splitlines()[1:] == results, done.stderr
        company = server.call("GET", "/databases/Sample/docs?id=companies/1-A")["Results"][0]
        assert company["Name"] and company["@metadata"]["@collection"] == "Companies"
        assert server.call("GET", "/databases/Sample/collections/stats")["Collections"]["Orders"] > 1_000
        assert 'pynori_documents{database="Sample"}' in server.text("/metrics")
        health = server.call("GET", "/health")
        assert (health["status"], health["databases"], health["problems"]) == ("healthy", 1, [])
        assert server.text("/health/quick") == "OK"
        code, log = server.terminate()
        assert code == 0 and "warn" not in log and "error" not in log


def test_the_program_of_readme_needs_no_server(tmp_path: Path) -> None:
    (program,) = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL)
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, timeout=30)
    assert (done.returncode, done.stdout) == (0, "Chang\n"), done.stderr


def test_a_first_program_in_python(serve, tmp_path: Path) -> None:
    """The manual's program, word for word but for the address, prints the name of the friend."""
    page = (ROOT / "docs" / "documents.md").read_text(encoding="utf-8")
    program = re.findall(r"```python\n(.*?)```", page, re.DOTALL)[0]
    with serve("--sample", "--data-dir", str(tmp_path / "data")) as server:
        file = tmp_path / "first.py"
        file.write_text(program.replace(DEFAULT_URL, server.url), encoding="utf-8")
        done = subprocess.run([sys.executable, str(file)], capture_output=True, text=True, timeout=30)
        assert (done.returncode, done.stdout) == (0, "Ada\n"), done.stderr
