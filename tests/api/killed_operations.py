"""Lets a process die in the middle of a rename or a drop. `python -m` runs the command line in that way."""

import os
import signal
import sys
from pathlib import Path

from pynori import limits
from pynori.parts.collections.work import StageWork


def die_after_a_batch(trigger: Path) -> None:
    """Write two documents at a time. The process that finds the file `trigger` after a batch deletes it, and dies."""
    write_rows = StageWork._write_rows

    async def write_and_die(work, rows):
        await write_rows(work, rows)
        if trigger.exists():
            trigger.unlink()
            os.kill(os.getpid(), signal.SIGKILL)

    limits.BY_QUERY_BATCH = 2
    StageWork._write_rows = write_and_die


if __name__ == "__main__":
    from pynori.cli.main import main

    die_after_a_batch(Path(sys.argv.pop(1)))
    main()
