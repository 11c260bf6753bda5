"""Recognizes a pair of ETL tasks that send a collection to each other's database, and would delete its originals.

A script that filters a document out deletes its id in the target. If the document has come from there, that is the
original. A delete behavior prevents it, so each script of such a pair that can filter needs one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pynori_core.documents import key_of

from pynori.etl.definitions import Definition, Transform
from pynori.etl.targets.base import Setting
from pynori.letters import to_lower
from pynori.runtime.net.address import without_users

_SCRIPT_DEFAULTS = {"Name": "", "Script": "", "ApplyToAllDocuments": False, "DocumentIdPostfix": ""}


def find_harmful_return_task(tasks: Iterable[Definition], setting: Setting) -> str | None:
    """Return the name of a task that forms such a pair with the script of `setting`.

    `tasks` are those of the target, as `/tasks` lists them.
    """
    this_script = setting.transform
    for task in tasks:
        if not _writes_to(task, setting):
            continue
        for return_script in _enabled_scripts(task):
            if _copy_same_collection(this_script, return_script) and (
                _deletes_filtered(this_script) or _deletes_filtered(return_script)
            ):
                return str(task.get("TaskName"))
    return None


def _writes_to(task: Definition, setting: Setting) -> bool:
    """Return whether a task's target is the database of `setting`, named by the URL of one of its nodes."""
    if task.get("TaskType") != "RavenEtl" or task.get("TaskState") == "Disabled":
        return False
    has_same_name = to_lower(str(task.get("DestinationDatabase"))) == to_lower(setting.database_name)
    return has_same_name and is_own_cluster(task.get("TopologyDiscoveryUrls") or (), setting)


def is_own_cluster(urls: Iterable[str], setting: Setting) -> bool:
    """Return whether one of some URLs is that of a node on which `setting` was made."""
    return not set(map(_comparable, urls)).isdisjoint(map(_comparable, setting.node_urls))


def _comparable(url: str) -> str:
    return to_lower(without_users(url)).rstrip("/").replace("//localhost", "//127.0.0.1")


def _enabled_scripts(task: Definition) -> Iterator[Transform]:
    for script in (task.get("Configuration") or {}).get("Transforms") or ():
        if not script.get("Disabled"):
            yield Transform.of(_SCRIPT_DEFAULTS | script | {"Collections": script.get("Collections") or ()})


def _copy_same_collection(first: Transform, second: Transform) -> bool:
    """Return whether some collection is read by both scripts, and also loaded to by both."""
    name_lists = (first.collections, first.loaded(), second.collections, second.loaded())
    restrictions = [set(map(key_of, names)) for names in name_lists if names]  # an empty list stands for all
    return not restrictions or bool(set.intersection(*restrictions))


def _deletes_filtered(script: Transform) -> bool:
    """Return whether a script deletes, in its target, the ids of the documents that it filters out."""
    return bool(script.loaded()) and not script.delete_behaviors()
