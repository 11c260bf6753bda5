"""Settings: every source, their order, and one clear line for whatever is wrong."""

import ast
import json
import re
from dataclasses import fields
from pathlib import Path

import pytest

from pynori import limits
from pynori.config import OPTIONS, Option, Settings, load
from pynori.config.page import LIMITS, page
from pynori.config.sources import variable_of
from pynori.errors import BadSetting

ROOT = Path(__file__).resolve().parents[2]
# Limits that an error names when Pynori itself is wrong, and no request.
INTERNAL = {"CHANNEL_FRAME_SIZE_BYTES_MAX", "RECORD_UPDATE_TRIES_MAX", "REPLICATION_WINDOW"}


def settings(*arguments: str, env: dict[str, str] | None = None) -> Settings:
    return load(arguments, env or {}, search=False).settings


def test_table_and_settings_agree() -> None:
    """Each field of Settings has one row, each default passes its own check, no spelling is used twice."""
    assert [option.field for option in OPTIONS] == [field.name for field in fields(Settings)]
    spellings = [spelling.lower() for option in OPTIONS for spelling in option.spellings]
    assert len(set(spellings)) == len(spellings)
    for option in OPTIONS:
        if option.default is not None:
            assert option.kind.parse(str(option.default)) == option.default


def test_times_of_databases_may_be_without_limit() -> None:
    """The values -1 and 0 are accepted, and mean no limit."""
    parsed = settings("--Databases.QueryTimeoutInSec=-1", "--Databases.MaxIdleTimeInSec=0")
    assert parsed.query_timeout_seconds == parsed.database_idle_seconds == 2**31 - 1


SOURCES = {
    "file": ("http://127.0.0.1:1", "the file"),
    "PYNORI_SETTINGS": ("http://127.0.0.1:2", "PYNORI_SETTINGS"),
    "RAVEN": ("http://127.0.0.1:3", "RAVEN_ServerUrl"),
    "PYNORI": ("http://127.0.0.1:4", "PYNORI_URL"),
    "command line": ("http://127.0.0.1:5", "the command line"),
}


@pytest.mark.parametrize("strongest", list(SOURCES))
def test_precedence(strongest: str, tmp_path: Path) -> None:
    """Command line > PYNORI_ > RAVEN_ > PYNORI_SETTINGS > file; the origin says which one it was."""
    names = list(SOURCES)[: list(SOURCES).index(strongest) + 1]
    file = tmp_path / "settings.json"
    file.write_text(json.dumps({"ServerUrl": SOURCES["file"][0]}))
    arguments = ["--settings", str(file)]
    env = {}
    if "PYNORI_SETTINGS" in names:
        env["PYNORI_SETTINGS"] = json.dumps({"ServerUrl": SOURCES["PYNORI_SETTINGS"][0]})
    if "RAVEN" in names:
        env["RAVEN_ServerUrl"] = SOURCES["RAVEN"][0]
    if "PYNORI" in names:
        env["PYNORI_URL"] = SOURCES["PYNORI"][0]
    if "command line" in names:
        arguments += ["--url", SOURCES["command line"][0]]
    loaded = load(arguments, env, search=False)
    value, origin = SOURCES[strongest]
    assert loaded.settings.server_url == value
    assert origin in loaded.origins["server_url"]
    assert loaded.origins["data_dir"] == "default"


@pytest.mark.parametrize(
    ("arguments", "field", "value"),
    [
        (["--ServerUrl=http://127.0.0.1:0"], "server_url", "http://127.0.0.1:0"),
        (["--serverurl", "127.0.0.1:9"], "server_url", "http://127.0.0.1:9"),
        (["--http-addr", "localhost"], "server_url", "http://localhost:8080"),
        (["--url=http://[::1]:7/"], "server_url", "http://[::1]:7"),
        (["--ServerUrl.Tcp=tcp://127.0.0.1:38881"], "tcp_url", "tcp://127.0.0.1:38881"),
        (["--tcp-url", "127.0.0.1"], "tcp_url", "tcp://127.0.0.1:0"),
        (["--RunInMemory=true"], "run_in_memory", True),
        (["--run-in-memory"], "run_in_memory", True),
        (["--sample", "false"], "sample", False),
        (["--sample", "--data-dir=x"], "data_dir", Path("x")),
        (["--node-id", "node0"], "node_id", "node0"),
        (["--rpc-addr", "127.0.0.1:6000"], "rpc_addr", "tcp://127.0.0.1:6000"),
        (["--log-format", "JSON"], "log_format", "json"),
        (["--shutdown-grace=0"], "shutdown_grace_seconds", 0),
        (["--Embedded.ParentProcessId=12"], "parent_process_id", 12),
        (["--url", "127.0.0.1:1", "--url", "127.0.0.1:2"], "server_url", "http://127.0.0.1:2"),
        (
            ["--ServerUrl=http://0.0.0.0:80", "--Security.UnsecuredAccessAllowed=publicnetwork"],
            "server_url",
            "http://0.0.0.0:80",
        ),
    ],
)
def test_spellings_of_the_command_line(arguments: list[str], field: str, value: object) -> None:
    """The spellings of RavenDB, NoriKV and Pynori are all accepted, case-insensitively. The last of several wins."""
    assert getattr(settings(*arguments), field) == value


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--ServerUrl=nonsense:x"], ["ServerUrl", "nonsense:x", "the command line", "HOST:PORT"]),
        (["--url=http://127.0.0.1:70000"], ["ServerUrl", "70000"]),
        (["--url=https://127.0.0.1:1"], ["ServerUrl", "https", "needs Security.Certificate.Path"]),
        (["--url=http://127.0.0.1:1/path"], ["ServerUrl", "/path"]),
        (["--url=http://0.0.0.0:1"], ["ServerUrl", "without TLS", "Security.UnsecuredAccessAllowed"]),
        (["--url=http://localhost.example.com:1"], ["ServerUrl", "without TLS"]),
        (["--tcp-url=tcp://0.0.0.0:1"], ["ServerUrl.Tcp", "without TLS"]),
        (["--RunInMemory=maybe"], ["RunInMemory", "maybe", "true or false"]),
        (["--shutdown-grace=-1"], ["ShutdownGrace", "-1", "from 0 to 3600"]),
        (["--log-format=xml"], ["Logs.Format", "xml", "text, json"]),
        (["--node-id", "a\nb"], ["NodeId", "printable"]),
        (["--data-dir"], ["--data-dir", "needs a value"]),
        (["--data-dir", "--sample"], ["--data-dir", "needs a value"]),
        (["--data-dri=x"], ["data-dri", "did you mean DataDir"]),
        (["--ServerUrl.Tpc=x"], ["ServerUrl.Tpc", "did you mean ServerUrl.Tcp"]),
        (["--Cluster.ElectionTimoutInMs=900"], ["ElectionTimoutInMs", "did you mean Cluster.ElectionTimeoutInMs"]),
        (["--Storage.FreeSpaceWarnPercents=5"], ["FreeSpaceWarnPercents", "did you mean Storage.FreeSpaceWarnPercent"]),
        (["stray"], ["stray", "--NAME=VALUE"]),
        (["--cert", "x.pem"], ["ServerUrl", "no TLS", "https://127.0.0.1:8080"]),
        (["--certificate-password=x"], ["Security.Certificate.Password", "needs Security.Certificate.Path"]),
        (["--Security.Certificate.Pasword=x"], ["did you mean Security.Certificate.Password"]),
        (["--url=https://a", "--cert=x", "--Security.TlsCipherSuites=x"], ["TlsCipherSuites", "cannot be set"]),
        (["--Security.Certificate.Path=x"], ["Security.Certificate.Path", "TLS"]),
        (["--settings", "/nowhere/at.all"], ["/nowhere/at.all", "No such file"]),
    ],
)
def test_wrong_settings_are_one_line(arguments: list[str], words: list[str]) -> None:
    """The error names key, value, source and what is allowed, in one line."""
    with pytest.raises(BadSetting) as refused:
        settings(*arguments)
    message = str(refused.value)
    assert all(word in message for word in words), message
    assert "\n" not in message.replace("a\nb", "")


def test_an_unsecured_server_passes_over_cipher_suites() -> None:
    """Only a secured one refuses the setting."""
    assert "is ignored" in load(["--Security.TlsCipherSuites=x"], {}, search=False).notes[0]


def test_ravendb_settings_without_meaning_are_noted() -> None:
    """Settings of RavenDB's sections pass with a note each, from the command line and from a file; licences do too."""
    loaded = load(
        [
            "--Etl.MaxBatchSizeInMb=64",
            "--PublicServerUrl.Tcp=tcp://a:1",
            "--Cluster.TcpTimeoutInMs=30000",
            "--License.Eula.Accepted=true",
        ],
        {"RAVEN_Setup_Mode": "None", "RAVEN_ARGS": "x", "PYNORI_SETTINGS": '{"Setup.Mode": "None"}'},
        search=False,
    )
    assert loaded.settings == Settings()
    assert len(loaded.notes) == 7 and all("is ignored" in note for note in loaded.notes)


def test_unknown_variables() -> None:
    """A PYNORI_ variable that is nearly a setting stops the start; one of builds and tools does not."""
    assert settings(env={"PYNORI_DEBUG": "1", "PYNORI_CMD": "pynori serve", "OTHER": "x"}) == Settings()
    with pytest.raises(BadSetting, match=r"PYNORI_DATADIRR.*did you mean DataDir"):
        settings(env={"PYNORI_DATADIRR": "x"})
    with pytest.raises(BadSetting, match=r"RAVEN_Logs_MinLevl.*did you mean Logs.MinLevel"):
        settings(env={"RAVEN_Logs_MinLevl": "debug"})


def test_files_nested_or_flat_json_or_toml(tmp_path: Path) -> None:
    """RavenDB's settings.json as it is, nested objects, and TOML all give the same settings; nulls are absent."""
    flat = {"ServerUrl": "http://127.0.0.1:1", "Setup.Mode": "None", "RunInMemory": True, "NodeId": None}
    nested = {"ServerUrl": "http://127.0.0.1:1", "Setup": {"Mode": "None"}, "run-in-memory": True}
    files = []
    for number, content in enumerate((flat, nested)):
        files.append(tmp_path / f"{number}.json")
        files[-1].write_text(json.dumps(content))
    files.append(tmp_path / "pynori.toml")
    files[-1].write_text('ServerUrl = "http://127.0.0.1:1"\nRunInMemory = true\n[Setup]\nMode = "None"\n')
    for file in files:
        parsed = settings("--config-path", str(file))
        assert (parsed.server_url, parsed.run_in_memory) == ("http://127.0.0.1:1", True), file
        assert settings(env={"PYNORI_SETTINGS": str(file)}) == parsed


@pytest.mark.parametrize(
    ("name", "content", "words"),
    [
        ("a.json", "{", "must be JSON"),
        ("a.json", "[1]", "must contain an object"),
        ("a.json", '{"ServerUrll": "x"}', "did you mean ServerUrl"),
        ("a.json", '{"RunInMemory": "perhaps"}', r"RunInMemory must be true or false, got 'perhaps' \(from the file"),
        ("a.toml", "x =", "must be JSON"),
        ("a.json", b"\xff\xfe", "must be JSON"),
    ],
)
def test_wrong_files(name: str, content: str | bytes, words: str, tmp_path: Path) -> None:
    """A file that must be JSON, or holds what is unknown, is named with the reason."""
    file = tmp_path / name
    file.write_bytes(content if isinstance(content, bytes) else content.encode())
    with pytest.raises(BadSetting, match=words):
        settings("--settings", str(file))
    with pytest.raises(BadSetting, match="PYNORI_SETTINGS must be a path or a JSON object"):
        settings(env={"PYNORI_SETTINGS": "{"})


@pytest.mark.parametrize("option", OPTIONS, ids=lambda option: option.name)
def test_each_spelling_on_the_page_works(option: Option) -> None:
    """A setting is found under each of its names, on the command line, in the environment and in a settings file."""
    default = str(option.default)
    text = default if option.default is not None else "7" if "integer" in option.kind.allowed else "127.0.0.1:7"
    text = "AB" * 20 if "thumbprints" in option.kind.allowed else text
    text = {"proxy_addresses": "10.0.0.0/24", "proxy_node_urls": "A=https://a.example.org"}.get(option.field, text)
    text = "root" if option.field == "allowed_users" else text
    value = option.kind.parse(text)
    for spelling in option.spellings:
        assert f"`--{spelling}`" in page() and f"`{variable_of(spelling)}`" in page()
        for arguments, env in (
            ([f"--{spelling}", text], {}),
            ([], {variable_of(spelling): text}),
            ([], {"PYNORI_SETTINGS": json.dumps({spelling: text})}),
        ):
            if option.field.startswith(("certificate_", "admin_thumbprints", "proxy_")):
                arguments += ["--proxy-addresses=::1"] * (option.field in ("proxy_url", "proxy_node_urls"))
                arguments += ["--url=https://127.0.0.1:7", *(["--cert=x"] * (option.field != "certificate_path"))]
            loaded = load(arguments, env, search=False)
            assert getattr(loaded.settings, option.field) == value
            assert loaded.origins[option.field] != "default"


def test_the_page_of_settings_is_the_tables() -> None:
    """docs/settings.md is what the tables give; after a change: python -m pynori.config > docs/settings.md."""
    assert (ROOT / "docs" / "settings.md").read_text(encoding="utf-8") == page() + "\n"


def strings_in_calls(node: ast.AST) -> set[str]:
    """Return the string literals below a node that are part of a call, such as the message of an exception."""
    if isinstance(node, ast.Call):
        constants = [part.value for part in ast.walk(node) if isinstance(part, ast.Constant)]
        return {constant for constant in constants if isinstance(constant, str)}
    return {text for child in ast.iter_child_nodes(node) for text in strings_in_calls(child)}


def test_the_page_explains_each_limit_that_an_error_names() -> None:
    """Whoever reads the name of a limit in an error finds it on the page, with its value and a way out."""
    explained = {row.name for rows in LIMITS.values() for row in rows}
    known = {name for name in vars(limits) if name.isupper()}
    unexplained = known - INTERNAL - explained
    named: set[str] = set()
    for path in (ROOT / "pynori").rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        if unexplained.isdisjoint(re.findall(r"[A-Z_]{6,}", source)):
            continue  # the file cannot name such a limit, and parsing it is slow
        texts = strings_in_calls(ast.parse(source))
        named.update(word for text in texts for word in re.findall(r"\b[A-Z_]{6,}\b", text))
    for path in (ROOT / "ext" / "pynori_core").rglob("*.pyx"):
        for text in re.findall(r'"([^"\n]*)"', path.read_text(encoding="utf-8")):
            named.update(re.findall(r"\b[A-Z_]{6,}\b", text))
    assert explained <= known
    assert named & unexplained == set()
