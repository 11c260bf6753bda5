"""Recognizes an ETL task of a target database that sends documents back to the source."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from pynori_core.documents import key_of

from pynori.etl.definitions import Definition, Transform
from pynori.etl.targets.base import Setting
from pynori.runtime.net.address import without_users


def find_return_task(tasks: Iterable[Definition], setting: Setting, collection_keys: Collection[bytes]) -> str | None:
    """Return the name of an enabled task that copies one of these collections to the database of `setting`.

    `tasks` are those of the target, as `/tasks` lists them. One that reaches this cluster under another URL than its
    nodes have is not recognized.
    """
    own_urls = set(map(_comparable, setting.node_urls))
    for task in tasks:
        if task.get("TaskType") != "RavenEtl" or task.get("TaskState") == "Disabled":
            continue
        has_own_name = str(task.get("DestinationDatabase")).lower() == setting.database.name.lower()
        has_own_url = not own_urls.isdisjoint(map(_comparable, task.get("TopologyDiscoveryUrls") or ()))
        scripts = (task.get("Configuration") or {}).get("Transforms") or ()
        if has_own_name and has_own_url and any(_copies_any(script, collection_keys) for script in scripts):
            return str(task.get("TaskName"))
    return None


def _comparable(url: str) -> str:
    return without_users(url).lower().rstrip("/").replace("//localhost", "//127.0.0.1")


def _copies_any(script: dict[str, Any], collection_keys: Collection[bytes]) -> bool:
    """Return whether a script reads one of the collections, and loads to that same collection."""
    if script.get("Disabled"):
        return False
    defaults = {"Name": "", "Script": "", "ApplyToAllDocuments": False, "DocumentIdPostfix": ""}
    transform = Transform.of(defaults | script | {"Collections": script.get("Collections") or ()})
    copied = set(collection_keys)
    if transform.collections:
        copied &= set(map(key_of, transform.collections))
    if transform.loaded():
        copied &= set(map(key_of, transform.loaded()))
    return bool(copied)
