"""The path of a server's URL is never dropped, because a proxy may serve another server at the root."""

from collections.abc import Iterator

import pytest
from click.testing import CliRunner, Result

from pynori.cli import exit_codes
from pynori.cli.main import cli
from pynori.drill.launcher import LaunchedServer


def run(*words: str, **environment: str) -> Result:
    return CliRunner().invoke(cli, words, env=environment, catch_exceptions=False)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with LaunchedServer("--run-in-memory") as server:
        assert run("database", "create", "Shop", f"--url={server.url}").exit_code == 0
        yield server.url


@pytest.mark.parametrize("path", ["/pynori", "/pynori/", "/pynori/studio/index.html#databases", "/studio"])
def test_a_url_with_a_path_does_not_reach_the_server_at_the_root(url: str, path: str) -> None:
    results = [
        run("database", "delete", "Shop", "--yes", f"--url={url}{path}"),
        run("database", "delete", "Shop", "--yes", PYNORI_URL=url.removeprefix("http://") + path),
        run("export", "--database=Shop", f"--url={url}{path}"),
        run("restore", "/backups", f"--url={url}{path}"),
    ]
    for result in results:
        assert result.exit_code == exit_codes.WRONG_USAGE
        assert f"has the path '{path.partition('#')[0]}'" in result.stderr
    assert "Shop" in run("database", "list", f"--url={url}").stdout


@pytest.mark.parametrize("path", ["/", "/studio/index.html", "/studio/index.html#databases/documents?&database=Shop"])
def test_the_root_and_its_studio_name_the_server(url: str, path: str) -> None:
    assert "Shop" in run("database", "list", f"--url={url}{path}").stdout


def test_the_url_of_a_database_keeps_its_path(url: str, tmp_path) -> None:
    assert run("query", f"{url}/Shop", "from @all_docs").exit_code == 0
    assert run("backup", f"{url}/databases/Shop", str(tmp_path)).exit_code == 0
