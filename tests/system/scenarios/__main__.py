"""Runs scenarios on real server processes, and prints each observation beside what was expected.

    ci/scenarios [NAME ...]     run these scenarios, or all of them
    ci/scenarios --list         print the names with their subjects

The exit status is 1 if an observation is not as expected.
"""

from __future__ import annotations

import argparse
import inspect
import sys

from tests.system.scenarios.catalog import SCRIPTS, run_scenario


def print_catalog() -> None:
    """Print the name of each scenario with the first line of its script's docstring."""
    for name, script in SCRIPTS.items():
        subject = inspect.getdoc(script).splitlines()[0]
        print(f"{name:22} {subject}")


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="ci/scenarios", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="a scenario to run")
    parser.add_argument("--list", action="store_true", help="list the scenarios and run none")
    arguments = parser.parse_args()
    if arguments.list:
        print_catalog()
        return 0
    unknown_names = [name for name in arguments.names if name not in SCRIPTS]
    if unknown_names:
        parser.error(f"there is no scenario {', '.join(unknown_names)}; choose from {', '.join(SCRIPTS)}")

    scenarios = [run_scenario(name) for name in arguments.names or SCRIPTS]
    print()
    for scenario in scenarios:
        passed = scenario.observations - len(scenario.failures)
        print(f"{scenario.name:22} {passed} of {scenario.observations} as expected")
        for failure in scenario.failures:
            print(f"     {failure}")
    return 1 if any(scenario.failures for scenario in scenarios) else 0


if __name__ == "__main__":
    sys.exit(main())
