"""A shell changes nothing in the commands that messages, the help and the manual show."""

import ast
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from pynori.cli.main import VERBS
from pynori.runtime.reporting.commands import format_command, format_group_command
from pynori.runtime.reporting.node_names import NodeNames

ROOT = Path(__file__).resolve().parents[1]
VALUE = "\0"  # stands for a value that a message inserts
COMMAND = rf"\bpynori (?:{'|'.join(VERBS)})\b"
# A command ends with its sentence, its clause, its line or its backquotes.
COMMAND_WITH_VALUE = re.compile(rf"(?:{COMMAND}|(?<!by )\bpynori(?= {VALUE}))(?:(?![.,;] )[^`\n])*{VALUE}")
PLACEHOLDER = re.compile(r"\{\w*\}|%[sd]")
AWKWARD = ["shop$4", "my shop", "it's", 'a"b', "`id`", "$(id)", "a;b", "*", "~", "a\\b", "#1", "größe", "", "a\nb"]


def words_in_a_shell(command: str) -> list[str]:
    script = "pynori() { printf '%s\\0' \"$@\"; }; " + command
    return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout.split("\0")[:-1]


def template_of(node: ast.AST) -> str:
    """Return the string that an expression makes, with VALUE for each part that is not written there."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        return PLACEHOLDER.sub(VALUE, node.value)
    if isinstance(node, ast.JoinedStr):
        return "".join(map(template_of, node.values))
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Add):
        return template_of(node.left) + template_of(node.right)
    return VALUE


def lines_with_unquoted_values(source: str) -> Iterator[int]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Constant | ast.JoinedStr | ast.BinOp) and COMMAND_WITH_VALUE.search(template_of(node)):
            yield node.lineno


@pytest.mark.parametrize("value", AWKWARD)
def test_a_shell_passes_each_value_on_as_it_is(value):
    command = format_command("etl list", value, key_file=value)
    assert words_in_a_shell(command) == ["etl", "list", value, "--key-file", value]


def test_a_name_that_begins_with_a_hyphen_is_not_taken_for_an_option():
    assert format_group_command("verify", "-shop$4") == "pynori database verify --shard 4 -- -shop"


def test_the_name_of_a_node_is_quoted_where_it_replaces_a_tag_in_a_command():
    command = NodeNames({"B": "rack$1"}).apply(format_group_command("add-node", "shop$4", "B"))
    assert words_in_a_shell(command) == ["database", "add-node", "shop", "rack$1", "--shard", "4"]


def test_no_message_puts_a_value_into_a_command_by_itself():
    """Use `format_command` instead."""
    sources = {path: path.read_text("utf-8") for path in (ROOT / "pynori").rglob("*.py")}
    sources.pop(ROOT / "pynori/cli/reference.py")  # its values are the names of subcommands
    places = {
        f"{path.relative_to(ROOT)}:{line}"
        for path, source in sources.items()
        if "pynori " in source
        for line in lines_with_unquoted_values(source)
    }
    assert places == set()


@pytest.mark.parametrize(
    "source",
    [
        'f"Run: pynori database verify {name}"',
        '"Run: pynori database verify " + name',
        '"Run: pynori database verify %s" % name',
        '"Run `pynori etl list {}`".format(name)',
        'f"Run: pynori database " f"add-node shop --mentor={tag}"',
    ],
)
def test_the_check_notices_a_value_in_a_command(source):
    assert list(lines_with_unquoted_values(source))


def test_the_studio_puts_no_value_into_a_command():
    inserted = re.compile(rf"{COMMAND}[^`<\"\n]*\{{")
    sources = (ROOT / "pynori/studio/src").rglob("*.ts*")
    assert [path.name for path in sources if inserted.search(path.read_text("utf-8"))] == []


def test_the_manual_shows_the_name_of_a_shard_only_in_quotes():
    bare_name = re.compile(r"(?<![\w'/$])[A-Za-z]\w*\$\d")
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    assert [page.name for page in pages if bare_name.search(page.read_text("utf-8"))] == []


def test_the_help_has_no_parameter_of_a_query_that_a_shell_would_replace():
    commands = re.findall(rf"^{COMMAND}.*", (ROOT / "docs/cli.md").read_text("utf-8"), re.MULTILINE)
    assert [command for command in commands if re.search(r"\$[a-z0-9]", re.sub(r"'[^']*'", "", command))] == []
