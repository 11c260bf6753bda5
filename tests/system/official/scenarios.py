"""Keeps one client program running for many tests, because its start takes longer than most of its scenarios."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

Ask = Callable[[str], list[str]]
END = "end\n"


@contextmanager
def answering(*command: str | Path) -> Iterator[Ask]:
    """Start a program that reads a name from each line of its input, and prints lines for it until the line `end`.

    At the end of its input it must exit with 0.
    """
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:

        def ask(name: str) -> list[str]:
            print(name, file=program.stdin, flush=True)
            lines = []
            try:
                while (line := program.stdout.readline()) != END:
                    assert line, f"the program has ended after {lines}"
                    lines.append(line.rstrip("\n"))
            except BaseException:
                program.kill()  # or its late lines would go to the next test
                raise
            return lines

        try:
            yield ask
            program.communicate(timeout=60)
            assert program.returncode == 0
        finally:
            program.kill()
