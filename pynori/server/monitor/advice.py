"""What to do about a problem whose source gives no advice of its own, by its kind."""

from __future__ import annotations

from pynori.runtime.problems import Problem

_RETRIED = "The work is retried by itself. If the alert stays, fix the cause that it names."
_ADVICE = {
    "audit-log": "Free space in the folder of the audit log, or correct its permissions.",
    "backup": "Check the destination and the responsible node; `pynori backup` shows the task and starts it.",
    "certificate": "Replace the certificate before it expires: `pynori certificate --help`.",
    "certificate-renewal": "Start the nodes that are down, and check the new certificate's files.",
    "damaged-pages": "Copy the instance again with `pynori database repair`, or restore a backup.",
    "database": "Fix the cause, then enable the database. If its files are lost, run `pynori database repair`.",
    "disk": "Free disk space or enlarge the disk. Compaction returns the free space of a database.",
    "index": "Read the index's errors, then correct its definition or reset it.",
    "index-setting": "Put the database's settings again, with a valid value.",
    "limit": "Lower the load on the database, or raise the limit.",
    "link": "Check that the destination runs, and that this node can reach it.",
    "majority": "Start the other nodes, or repair the network. If they are lost, see `pynori cluster reform`.",
    "master-key": "Provide the node's master key, and restart it.",
    "open-files": "Raise the hard limit on open files (LimitNOFILE, ulimit -Hn), or lower Databases.MaxLoaded.",
    "pressure": "Look for other users of the disk or the host, and measure with `pynori doctor`.",
    "quota": "Delete documents, or raise the size limit of the database.",
    "record": "Put the named part of the database's record again.",
    "rehab": "Start that node or repair the network. The instance then catches up by itself.",
    "seeds": "Start all seed nodes.",
    "shards-leaving": "Wait until its shards have moved; `pynori shard status` shows the progress.",
    "shards-setting": "Remove the setting, or give it the cluster's value.",
    "shards-upgrade": "Upgrade the remaining nodes.",
    "snapshots": "Check the destination of the schedule.",
}


def advice_for(problem: Problem) -> str:
    return problem.advice or _ADVICE.get(problem.kind, _RETRIED)
