"""Every `pynori ...` command that the Studio, an alert or an error message names exists, with its options."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

import pynori
from pynori.cli.backup_tasks import WithSubcommands
from pynori.cli.main import cli
from pynori.cli.reference import _children
from pynori.cli.serve import ServeCommand

PACKAGE = Path(pynori.__file__).parent
VALUE = "VALUE"  # stands for what a program inserts into a string
OPTION = re.compile(r"(?<!\S)--[A-Za-z][\w.-]*\w")
IN_BACKQUOTES = re.compile(r"`pynori\s+([^`]+)`")
IN_A_PAGE = re.compile(r"""(?<![\w/.-])(?<!import )pynori\s+([a-z][^`<"'\n]*)""")


def strings_of(path: Path) -> Iterator[str]:
    """Yield the string literals of a module, each f-string as a whole."""
    pending: list[ast.AST] = [ast.parse(path.read_text())]
    while pending:
        node = pending.pop()
        if isinstance(node, ast.JoinedStr):
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else VALUE for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
        else:
            pending.extend(ast.iter_child_nodes(node))


def mistake_in(line: str) -> str | None:
    """Return what is wrong with the words after `pynori`. Arguments may be left out, as they are in advice."""
    words = line.split()
    command: click.Command = cli
    while words and (children := _children(command)) and re.fullmatch("[a-z][a-z-]*", words[0]):
        if words[0] in children:
            command = children[words.pop(0)]
        elif isinstance(command, WithSubcommands):
            break
        else:
            return f"there is no subcommand '{words[0]}'"
    parameters = command.get_params(click.Context(command))
    known = {name for parameter in parameters for name in (*parameter.opts, *parameter.secondary_opts)}
    if isinstance(command, ServeCommand):  # its options are the settings, which it parses itself
        known |= set(OPTION.findall(command.get_help(click.Context(command))))
    for option in OPTION.findall(" ".join(words)):
        if option not in known:
            return f"there is no option {option}"
    return None


def mistakes_among(commands: set[tuple[str, str]]) -> list[str]:
    return [f"{file}: pynori {line}: {mistake}" for file, line in sorted(commands) if (mistake := mistake_in(line))]


@pytest.mark.parametrize("line", ["cert init", "etl failed", "etl retry --all", "serve --rpc-address VALUE"])
def test_a_wrong_command_is_noticed(line: str) -> None:
    assert mistake_in(line)


def test_the_commands_that_pages_name_exist() -> None:
    commands = set()
    for path in (PACKAGE / "studio" / "src").rglob("*.ts*"):
        # The formatter may break a line within <code>.
        text = re.sub(r"<code>.*?</code>", lambda code: " ".join(code[0].split()), path.read_text(), flags=re.DOTALL)
        commands |= {(path.name, line) for line in IN_A_PAGE.findall(text)}
    assert ("Nodes.tsx", "cluster reform --help") in commands
    assert mistakes_among(commands) == []


def test_the_commands_that_alerts_and_errors_name_exist() -> None:
    commands = {
        (path.name, line)
        for path in PACKAGE.rglob("*.py")
        if "`pynori" in path.read_text()
        for string in strings_of(path)
        for line in IN_BACKQUOTES.findall(string)
    }
    assert ("pipeline.py", "etl failures") in commands
    assert mistakes_among(commands) == []
