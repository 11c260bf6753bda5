"""Runs the commands of a manual page's sections against the nodes of a scenario."""

import re
import textwrap
from pathlib import Path

from tests.system.e2e.test_manual import page, perform
from tests.system.scenarios.scenario import Scenario


def follow(
    scenario: Scenario, folder: Path, name: str, heading: str, *blocks: int, **replaced: tuple[str, object]
) -> None:
    """Run the shell examples of the section `heading` of the page `name`, in `folder` and against node 1.

    `blocks` selects examples by their position in the section; without any, all of them run. Each keyword argument is a
    pair of a text in the examples, such as a path, and the value to put in its place.
    """
    section = page(name).split(f"\n## {heading}\n")[1].split("\n## ")[0]
    examples = [textwrap.dedent(example) for example in re.findall(r"```sh\n(.*?) *```", section, re.DOTALL)]
    if blocks:
        examples = [examples[position] for position in blocks]
    port = scenario.url(1).rpartition(":")[2]
    commands = "\n".join(examples).replace(":8080", f":{port}")
    for text, value in replaced.values():
        assert text in commands
        commands = commands.replace(text, str(value))
    perform(commands, scenario.url(1), folder)
