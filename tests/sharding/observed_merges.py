"""A server with low limits, whose merges of groups a test watches and steers through the files of a folder.

The folder is its first argument. `parts` gets a byte for each merged part. While `fail` exists, merges fail before
their commit.
"""

import runpy
import sys
from pathlib import Path

from pynori import limits
from pynori.errors import OperationFailed
from pynori.indexes import group_log, group_merge
from pynori.indexes.group_merge import GroupMerge
from pynori.server.sharding import partial_results

ROWS_MAX = 300
SIZE_BYTES_MAX = 60_000
CHANGES_MAX = 100


def observe(folder):
    replace = GroupMerge.replace
    finish = GroupMerge.finish

    def count_and_replace(merge, id, part):
        with (folder / "parts").open("ab") as parts:
            parts.write(b".")
        replace(merge, id, part)

    def fail_or_finish(merge):
        if (folder / "fail").exists():
            raise OperationFailed("a planted failure")
        return finish(merge)

    GroupMerge.replace = count_and_replace
    GroupMerge.finish = fail_or_finish
    partial_results.BATCH_SIZE_BYTES = 2_000
    limits.SHARD_MERGE_ROWS_MAX = ROWS_MAX
    limits.SHARD_MERGE_SIZE_BYTES_MAX = SIZE_BYTES_MAX
    group_merge.COMMIT_SIZE_BYTES = 100_000
    group_log.CHANGES_MAX = CHANGES_MAX


if __name__ == "__main__":
    observe(Path(sys.argv.pop(1)))
    runpy.run_module("pynori", run_name="__main__")
