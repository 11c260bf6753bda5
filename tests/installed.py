"""The main job from an installed package, with nothing but its own dependencies: `python -I tests/installed.py`.

It runs the example of the README. Then it imports a file into a server, kills the server, and asks the next one.
`ci/packages` and cibuildwheel run it.
"""

import json
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from importlib.metadata import metadata
from pathlib import Path

import pynori

PYNORI = Path(sys.executable).with_name("pynori")
CITIES = [{"name": f"City {n}", "country": "AB"[n % 2], "climate": [1, n / 100]} for n in range(100)]
ANSWERS = {
    "from Cities group by country select count() as x": [50, 50],
    "from Cities as c where search(name, '42') select { x: c.name.split(' ').reverse().join() }": ["42,City"],
    "from Cities as c where search(name, '42') select { x: c.name.replace(/ /, '-') }": ["City-42"],  # in a child
    "from Cities where vector.search(climate, $warm, null, 1) select name as x": ["City 99"],
}


@contextmanager
def server_until_killed() -> Iterator[str]:
    command = [PYNORI, "serve", "--url", "127.0.0.1:0", "--data-dir", "data"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield next(line for line in server.stdout if line.startswith("Server available on:")).split()[-1]
        finally:
            server.kill()


def fetch(url: str, body: object = None) -> bytes:
    with urllib.request.urlopen(url, None if body is None else json.dumps(body).encode(), 60) as answer:
        return answer.read()


def run_readme_example() -> None:
    readme = metadata("pynori")["Description"]
    example = readme.partition("```python\n")[2].partition("```")[0]
    assert subprocess.check_output([sys.executable, "-I", "-c", example], text=True) == "Chang\n"


def main_job() -> None:
    Path("cities.json").write_text(json.dumps(CITIES))
    with server_until_killed() as url:
        where = ["--url", url, "--database", "World", "--create", "--collection", "Cities"]
        subprocess.run([PYNORI, "import", "cities.json", *where], check=True)
    with server_until_killed() as url:
        for query, wanted in ANSWERS.items():
            answer = fetch(f"{url}/databases/World/queries", {"Query": query, "QueryParameters": {"warm": [0, 1]}})
            assert [each["x"] for each in json.loads(answer)["Results"]] == wanted, answer
        assert b"studio.js" in fetch(url) and fetch(f"{url}/studio/studio.js")
        assert b"# Studio" in fetch(f"{url}/studio/manual?file=studio.md")
    subprocess.run([PYNORI, "check", "data"], check=True)
    with pynori.open("embedded") as db:
        db.put("cities/1", CITIES[1])
    with pynori.open("embedded") as db:
        assert [each["name"] for each in db.query("from Cities where country = 'B'")] == ["City 1"]


if __name__ == "__main__":
    assert Path(pynori.__file__).is_relative_to(sys.prefix), f"{pynori.__file__} is not an installed package"
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        run_readme_example()
        main_job()
