"""Runs the commands of a manual page's sections against the nodes of a scenario."""

import re
import textwrap
from pathlib import Path

from tests.system.e2e.test_manual import page, perform
from tests.system.scenarios.scenario import Scenario


def follow(
    scenario: Scenario, folder: Path, name: str, heading: str, *blocks: int, **replaced: tuple[str, object]
) -> None:
    """blocks: their positions in the section; without any, all. replaced: pairs of a text and what stands for it."""
    section = page(name).split(f"\n## {heading}\n")[1].split("\n## ")[0]
    found = [textwrap.dedent(each) for each in re.findall(r"```sh\n(.*?) *```", section, re.DOTALL)]
    commands = "\n".join([found[each] for each in blocks] or found).replace(
        ":8080", f":{scenario.url(1).rsplit(':')[-1]}"
    )
    for text, value in replaced.values():
        assert text in commands
        commands = commands.replace(text, str(value))
    perform(commands, scenario.url(1), folder)
