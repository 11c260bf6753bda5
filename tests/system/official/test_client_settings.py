"""Each field and query-string parameter of the official clients takes effect, is refused, or is documented as ignored.

`client_settings.txt` says which. A new version of a client fails here until its new names are in that list.
"""

import asyncio
import json
import re
from collections import defaultdict
from itertools import product
from pathlib import Path
from typing import Any

import pytest
import ravendb

from tests.http.conftest import opened_api
from tests.system.official.client_names import PARAMETERS, node_names, python_names
from tests.system.official.node import needs_node, node_modules  # noqa: F401  (a fixture)
from tests.waiting import until

Pair = tuple[str, str]  # a class and one of its names
Call = tuple[str, str, Any]  # a method, a target and a body

MANUAL = Path(__file__).parents[3] / "docs/client-settings.md"
DATABASE = "/databases/db"
CONNECTIONS_OF_TASKS = ("OlapConnectionString", "KafkaConnectionSettings")  # a task checks them when it connects
BACKUP_ROUTES = {
    "BackupConfiguration": ("POST", f"{DATABASE}/admin/backup"),
    "PeriodicBackupConfiguration": ("POST", f"{DATABASE}/admin/periodic-backup"),
    "ServerWideBackupConfiguration": ("PUT", "/admin/configuration/server-wide/backup"),
}
# For a parameter that only a missing feature has: the request, and the words for the feature.
MISSING_ROUTES = {
    **dict.fromkeys(
        ("agentId", "conversationId", "cancelPendingActionTools", "streaming", "streamPropertyPath"),
        ("POST", f"{DATABASE}/ai/agent", "AI agents"),
    ),
    **dict.fromkeys(("after", "detailLevel"), ("GET", f"{DATABASE}/ai/agent/conversation/messages", "AI agents")),
    "validate": ("POST", "/admin/databases/unused-ids", "unused database ids"),
    "prefix": ("GET", f"{DATABASE}/studio/collections/fields", "RavenDB's Studio"),
    "groupId": ("GET", "/info/remote-task/topology", "from a RavenDB server"),
}


def read_list() -> tuple[dict[str, set[Pair]], set[Pair]]:
    """Return the pairs of the list by what the server does, and those that only the .NET client has."""
    text = Path(__file__).with_name("client_settings.txt").read_text()
    by_outcome: dict[str, set[Pair]] = defaultdict(set)
    only_dotnet = set()
    for class_name, section in re.findall(r"^\[(.+)\]\n([^[]*)", text, re.MULTILINE):
        for outcome, names in re.findall(r"^(\w+): (.*(?:\n .*)*)", section, re.MULTILINE):
            by_outcome[outcome].update((class_name, name.removesuffix("*")) for name in names.split())
            only_dotnet.update((class_name, name[:-1]) for name in names.split() if name.endswith("*"))
    return by_outcome, only_dotnet


BY_OUTCOME, ONLY_DOTNET = read_list()
LISTED = set().union(*BY_OUTCOME.values())


def manual_section(title: str) -> str:
    return MANUAL.read_text().partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def test_each_name_has_one_outcome() -> None:
    assert BY_OUTCOME.keys() == {"effect", "refused", "none"}
    assert sum(map(len, BY_OUTCOME.values())) == len(LISTED)


@needs_node
def test_the_list_has_exactly_the_names_of_the_installed_clients(node_modules: Path) -> None:  # noqa: F811
    python = python_names(Path(ravendb.__file__).parent)
    node = node_names(node_modules / "ravendb")
    node["VectorOptions"] = node["FieldVectorOptions"]  # its class of the first name belongs to queries
    classes = {class_name for class_name, _ in LISTED}
    sent = {(class_name, name) for class_name in classes for name in python[class_name] | node[class_name]}
    assert sent == LISTED - ONLY_DOTNET


def test_the_manual_has_exactly_the_names_without_effect() -> None:
    documented: set[Pair] = set()
    for row in re.findall(r"^\| (.+?) \| (`.+?`) \| .+ \|$", manual_section("Without effect"), re.MULTILINE):
        classes, names = (cell.replace("`", "").split(", ") for cell in row)
        documented.update(product(classes, names))
    assert documented == BY_OUTCOME["none"]


def test_the_manual_names_what_is_refused() -> None:
    documented = set(re.findall(r"`(\w+)`", manual_section("Refused")))
    assert {name for _, name in BY_OUTCOME["refused"]} - documented == set(MISSING_ROUTES)


def etl_calls(etl_type: str, string: dict[str, Any], task: dict[str, Any]) -> list[Call]:
    """Return the requests that store a connection string and then a task that uses it."""
    source = "loadToUsers(noPartition(), this);" if etl_type == "Olap" else "loadToUsers(this);"
    script = {"Name": "s", "Collections": ["Users"], "Script": source}
    common = {"EtlType": etl_type, "Name": "t", "ConnectionStringName": "c", "Transforms": [script]}
    return [
        ("PUT", f"{DATABASE}/admin/connection-strings", {"Type": etl_type, "Name": "c", **string}),
        ("PUT", f"{DATABASE}/admin/etl", common | task),
    ]


def calls_that_ask_for(class_name: str, name: str, dead_url: str) -> tuple[list[Call], str]:
    """Return requests of which the last uses a refused name, and the words that its refusal must have."""
    bucket = {"BucketName": "b", "AwsAccessKey": "a", "AwsSecretKey": "s", "CustomServerUrl": dead_url}
    if class_name == PARAMETERS and name in MISSING_ROUTES:
        method, path, words = MISSING_ROUTES[name]
        return [(method, f"{path}?{name}=x", None)], words
    if class_name == PARAMETERS:
        target = f"{DATABASE}/attachments?id=a&name=n&remoteAt=2030-01-01&remoteIdentifier=r"
        assert name in target
        return [("PUT", target, b"content")], "remoteAt"
    if class_name == "DatabaseRecord":
        return [("PUT", "/admin/databases", {"DatabaseName": "new", name: [{"Name": "t"}]})], name
    if class_name in BACKUP_ROUTES:
        return [(*BACKUP_ROUTES[class_name], {"FullBackupFrequency": "0 0 * * *", name: {"Disabled": False}})], name
    if class_name in ("LocalSettings", "S3Settings"):
        value = "Glacier" if name == "StorageClass" else {"Exec": "program"}
        return [(*BACKUP_ROUTES["BackupConfiguration"], {class_name: bucket | {name: value}})], name
    if class_name == "OlapConnectionString":
        return etl_calls("Olap", {name: {"Disabled": False}}, {}), name.removesuffix("Settings")
    kafka = {"BootstrapServers": dead_url.removeprefix("http://"), "UseRavenCertificate": True}
    return {
        "Format": etl_calls("Olap", {"S3Settings": bucket}, {"Format": "Csv"}),
        "BrokerType": etl_calls("Queue", {"BrokerType": "AmazonSqs"}, {"BrokerType": "AmazonSqs"}),
        "UseRavenCertificate": etl_calls(
            "Queue", {"BrokerType": "Kafka", "KafkaConnectionSettings": kafka}, {"BrokerType": "Kafka"}
        ),
    }[name], name


@pytest.mark.parametrize(("class_name", "name"), sorted(BY_OUTCOME["refused"]))
def test_refusal_names_the_field_or_the_feature(class_name: str, name: str, dead_url: str) -> None:
    calls, words = calls_that_ask_for(class_name, name, dead_url)

    async def main() -> None:
        async with opened_api() as api:
            responses = [await api.call(*call) for call in calls]
            if class_name not in CONNECTIONS_OF_TASKS:
                assert responses[-1].status == 400
                assert words in json.loads(responses[-1].body)["Message"]
                return
            await api.json("PUT", f"{DATABASE}/docs?id=users/1", {"@metadata": {"@collection": "Users"}}, 201)

            async def task_has_failed() -> bool:
                statistics = (await api.call("GET", f"{DATABASE}/etl/stats")).body.decode()
                return re.search(f"{words}'? is not supported", statistics) is not None

            await until(task_has_failed)

    asyncio.run(main())
