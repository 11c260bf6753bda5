"""An operator's tools against three server processes: a real Prometheus, the checklist and the diagnosis."""

import contextlib
import json
import re
import shutil
import signal
import subprocess
import zipfile
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlencode

import pytest
import yaml

from pynori.cli.checklist_items import ITEMS, Evidence, Prometheus
from tests.ports import free_port
from tests.rpc.nodes import Node
from tests.system.monitoring.conftest import SECRET, call, command, read
from tests.system.monitoring.metrics_page import PAGE, page
from tests.waiting import wait_until

SHIPPED = Path(__file__).parents[3] / "deploy/monitoring"
RULES = [rule for group in yaml.safe_load((SHIPPED / "rules.yml").read_text())["groups"] for rule in group["rules"]]
BOARD = json.loads((SHIPPED / "grafana-dashboard.json").read_text())
VARIABLES = {"$cluster": "main", "$instance": ".*", "$database": ".*", "$__rate_interval": "1m"}


@contextlib.contextmanager
def started_prometheus(folder, settings):
    """Run Prometheus with these settings and the shipped rules during the block, and yield its URL."""
    if shutil.which("prometheus") is None:
        pytest.skip("needs Prometheus: apt-get install prometheus")
    settings["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    (folder / "prometheus.yml").write_text(yaml.safe_dump(settings))
    shutil.copy(SHIPPED / "rules.yml", folder)
    address = f"127.0.0.1:{free_port()}"
    words = [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data", "--log.level=error"]
    with subprocess.Popen(["prometheus", *words, f"--web.listen-address={address}"]) as process:
        try:
            wait_until(lambda: read(f"http://{address}/-/ready"), ignore=(OSError,))
            yield f"http://{address}"
        finally:
            process.kill()


def evaluate(url, expression):
    return json.loads(read(f"{url}/api/v1/query?{urlencode({'query': expression})}"))["data"]["result"]


@pytest.fixture(scope="module")
def prometheus(nodes, tmp_path_factory):
    """Give the cluster data for every dashboard panel, and yield the URL of a Prometheus that scrapes all nodes."""
    first, folder = nodes[0], tmp_path_factory.mktemp("prometheus")
    call(first, "PUT", "/admin/databases?name=copy&replicationFactor=3", {"DatabaseName": "copy"})
    string = {"Type": "Raven", "Name": "copy", "Database": "copy", "TopologyDiscoveryUrls": [first.url]}
    call(first, "PUT", "/databases/shop/admin/connection-strings", string)
    script = {"Name": "All", "Collections": ["Users"], "Script": ""}
    task = {"EtlType": "Raven", "Name": "Feed", "ConnectionStringName": "copy", "Transforms": [script]}
    call(first, "PUT", "/databases/shop/admin/etl", task)
    call(first, "PUT", "/databases/shop/subscriptions", {"Name": "mail", "Query": "from Users"})
    call(first, "PUT", "/databases/shop/docs?id=novel", {"Text": "x" * 6_000_000})
    settings = yaml.safe_load((SHIPPED / "prometheus.yml").read_text())
    settings["scrape_configs"][0]["static_configs"][0]["targets"] = [node.url.removeprefix("http://") for node in nodes]
    with started_prometheus(folder, settings) as url:
        wait_until(lambda: len(evaluate(url, "count_over_time(pynori_info[1m]) >= 3")) == 3)
        yield url


def test_every_panel_has_data(prometheus):
    for panel in BOARD["panels"]:
        for target in panel.get("targets", ()):
            expression = re.sub(r"\$\w+", lambda name: VARIABLES[name[0]], target["expr"])
            wait_until(lambda: evaluate(prometheus, expression) or print(expression))  # noqa: B023
            labels = evaluate(prometheus, expression)[0]["metric"]
            assert set(re.findall(r"{{(\w+)}}", target["legendFormat"])) <= labels.keys(), expression
    for variable in BOARD["templating"]["list"][1:]:
        series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
        assert evaluate(prometheus, series.replace("$cluster", "main"))[0]["metric"][label]


def test_every_rule_is_evaluated_over_series_that_exist(prometheus):
    def loaded():
        return json.loads(read(f"{prometheus}/api/v1/rules"))["data"]["groups"][0]["rules"]

    wait_until(lambda: [rule["health"] for rule in loaded()] == ["ok"] * len(RULES))
    assert [rule["name"] for rule in loaded() if rule["state"] == "firing"] == []
    documented = PAGE.read_text()
    for rule in RULES:
        for name, matchers in re.findall(r"\b((?:pynori|kv|lsm|raft)_\w+)({[^}]*})?", rule["expr"]):
            row = re.search(rf"^\| `{re.sub('_(bucket|count)$', '', name)}` .*", documented, re.MULTILINE)[0]
            assert all(f"`{label}`" in row for label in re.findall(r"(\w+)[=!]", matchers)), rule["alert"]
            assert evaluate(prometheus, name if name == "pynori_alerts" else name + matchers), rule["alert"]


def test_the_settings_for_kubernetes_choose_and_name_the_pods(nodes, prometheus, tmp_path):
    """Debian's Prometheus cannot ask Kubernetes, so a static list has the labels that the discovery would give."""
    settings = yaml.safe_load((SHIPPED / "prometheus-kubernetes.yml").read_text())
    (job,) = settings["scrape_configs"]
    assert job.pop("kubernetes_sd_configs") == [{"role": "pod"}]
    job["static_configs"] = []
    for node, application, port in zip(nodes, ("pynori", "pynori", "other"), ("health", "http", "health"), strict=True):
        meta = {
            "namespace": "data", "pod_name": f"{application}-{port}", "pod_container_port_name": port,
            "pod_label_app_kubernetes_io_name": application, "pod_controller_name": "pynori",
        }  # fmt: skip
        labels = {f"__meta_kubernetes_{name}": value for name, value in meta.items()}
        job["static_configs"].append({"targets": [node.url.removeprefix("http://")], "labels": labels})
    with started_prometheus(tmp_path, settings) as url:
        wait_until(lambda: evaluate(url, "pynori_info"))
        (target,) = json.loads(read(f"{url}/api/v1/targets"))["data"]["activeTargets"]
    assert target["labels"] == {"job": "pynori", "instance": "pynori-health", "cluster": "data/pynori"}


def test_the_page_lists_every_metric(nodes):
    assert PAGE.read_text() == page(), "run: python -m tests.system.monitoring.metrics_page"
    names = re.findall(r"^# TYPE (\w+)", read(nodes[0].url + "/metrics"), re.MULTILINE)
    assert len(names) == len(set(names)) and set(names) <= set(re.findall(r"^\| `(\w+)`", PAGE.read_text(), re.M))


# ---- the checklist


def write_drill(path, days=0, **fields):
    """Write the record of a drill that passed `days` ago, with `fields` overriding its content. Return the path."""
    finished = (datetime.now(UTC) - timedelta(days=days)).isoformat()
    path.write_text(json.dumps({"finished": finished, "passed": True, "faults": ["kill", "partition"]} | fields))
    return path


def statuses(*words, code=None):
    """Run `pynori checklist`, and return the status of each item by name."""
    return {item["name"]: item["status"] for item in command("checklist", "--json", *words, code=code)["items"]}


@pytest.fixture(scope="module")
def ready(nodes, prometheus, tmp_path_factory):
    """Complete the items that the checklist still misses, and return the options with which to run it."""
    folder, url = tmp_path_factory.mktemp("backups"), nodes[0].url
    words = ("--url", url, "--prometheus", prometheus, "--drill-record", folder / "drill.json")
    item_statuses = statuses(*words, code=7)
    assert {name for name, status in item_statuses.items() if status == "missing"} == {"balancer", "backups", "drill"}
    write_drill(folder / "drill.json")
    for node in nodes * 2:
        read(node.url + "/readyz")
    for name in ("shop", "copy"):
        task = {"FullBackupFrequency": "@daily", "LocalSettings": {"FolderPath": str(folder / name)}}
        call(nodes[0], "POST", f"/databases/{name}/admin/periodic-backup", task)
    assert statuses(*words, code=7)["backups"] == "missing"
    command("shard", "schedule", "--url", url, folder / "keys", "--at", "@daily")
    return words


def test_a_cluster_that_is_ready_has_everything_done(ready):
    wait_until(lambda: set(statuses(*ready).values()) == {"done"})
    assert "16 done, 0 missing, 0 cannot tell" in command("checklist", *ready)
    without = statuses(*ready[:2], *ready[4:], code=0)
    assert [name for name, status in without.items() if status != "done"] == ["leader-changes"]


@pytest.mark.parametrize(
    ("change", "missing"),
    [
        (lambda facts: facts["Nodes"][1]["Disk"].update(IsShort=True), "disk-space"),
        (lambda facts: facts["Nodes"][1].update(Scrapes=[1, 400]), "metrics"),
        (lambda facts: facts["Nodes"][1].update(Probes=[]), "balancer"),
        (lambda facts: facts["Nodes"][1]["Lsm"].update(Pressure=9), "compaction-settings"),
        (lambda facts: facts["Nodes"][1]["Lsm"].update(Settings={}), "compaction-settings"),
        (lambda facts: facts["Nodes"][1].update(RoundTripMs=400), "raft-timeouts"),
        (lambda facts: facts["Nodes"][1].update(LogFormat="text"), "json-logs"),
        (lambda facts: facts["instances"].update(kv_requests_total=2), "request-volume"),
        (lambda facts: facts["instances"].update(kv_request_duration_ms_bucket=0), "latency"),
        (lambda facts: facts["instances"].update(lsm_compaction_duration_ms_count=0), "compaction-time"),
        (lambda facts: facts["rules"].pop("PynoriLeaderChangesOften"), "leader-changes"),
        (lambda facts: facts["rules"].pop("PynoriDiskFillsUp"), "growth"),
        (lambda facts: facts["Nodes"][1]["Disk"].update(TrendSeconds=600, TrendBytes=2**50), "growth"),
        (lambda facts: facts["Nodes"][1].update(Error="down"), "three-nodes"),
        (lambda facts: facts["Databases"][0]["Nodes"].pop(), "replication-factor"),
        (lambda facts: facts["Shards"].update(ReplicationFactor=2), "replication-factor"),
        (lambda facts: facts["Nodes"][1].update(Zone="x"), "zones"),
        (lambda facts: facts["Databases"][0].update(Backup="failing"), "backups"),
        (lambda facts: facts["drill"].update(days=91), "drill"),
        (lambda facts: facts["drill"].update(passed=False), "drill"),
        (lambda facts: facts["drill"].update(faults=["kill"]), "drill"),
    ],
)
def test_each_item_is_missing_in_turn(nodes, ready, tmp_path, change, missing):
    from pynori.cli.checklist import ask_prometheus

    asked = ask_prometheus(ready[3])
    facts = call(nodes[0], "GET", "/admin/monitoring/checklist")
    for node in facts["Nodes"]:
        node["RoundTripMs"] = 1  # whatever the load of this machine
    change(facts | {"instances": asked.instances, "rules": asked.rules, "drill": (drill := {})})
    evidence = Evidence(facts, Prometheus(asked.instances, asked.rules), write_drill(tmp_path / "drill", **drill))
    assert [name for _, name, _, check in ITEMS if check(evidence)[0] == "missing"] == [missing]


def test_a_node_as_it_first_starts_lacks_nearly_everything(tmp_path, dead_url):
    with Node(tmp_path, "--log-format=text", "--disk-free-warn-percent=99").start() as node:
        call(node, "PUT", "/admin/databases?name=shop", {"DatabaseName": "shop"})
        words = ("--url", node.url, "--drill-record", tmp_path / "none")
        others = {name: status for name, status in statuses(*words, code=7).items() if status != "missing"}
        assert others == {"compaction-settings": "cannot tell", "raft-timeouts": "done"}
        assert statuses(*words, "--prometheus", dead_url)["latency"] == "cannot tell"
        assert "% free" in command("alerts", "--url", node.url, code=7)
        (alert,) = (e for e in command("alerts", "--url", node.url, "--json", code=7)["Alerts"] if e["Kind"] == "disk")
        command("alerts", "--url", node.url, "--dismiss", alert["Id"])
        assert "no node that responds has" in command("alerts", "--url", node.url, "--dismiss", "0", code=5)
        node.kill()
        assert "% free" not in command("alerts", "--url", node.start().url)
        assert "dismissed" in command("alerts", "--url", node.url, "--all")


# ---- diagnosis


def test_top_and_the_history_show_all_nodes_through_any(nodes):
    def requests_per_second():
        read(nodes[1].url + "/databases/shop/docs?id=users/1")
        histories = call(nodes[2], "GET", "/admin/monitoring/history")["Nodes"]
        return all(history["Samples"] for history in histories) and histories[1]["Latest"]["ReadsPerSecond"]

    wait_until(requests_per_second)
    view = command("top", "--url", nodes[2].url)
    assert "3 of 3 nodes" in view and view.count("leader") == 1 and re.search(r"shop +A,B,C +\d", view), view


def test_the_reports_of_one_node_come_through_another(nodes):
    def diagnose(*words, **keywords):
        return command("diagnose", *words, "--url", nodes[1].url, "--node", "a", **keywords)

    assert re.search(r"Zone +x +the command line", diagnose("settings"))
    assert re.search(r"FreeSpaceWarnPercent +0 +the environment variable PYNORI_", diagnose("settings"))
    assert re.search(r"shop +Auto/Users/ByPin +Normal", diagnose("indexes"))
    assert diagnose("storage", "--json")["Times"]["Sync"]["Count"] and "journal sync" in diagnose("storage")
    assert "MainThread" in diagnose("threads", "--stacks")
    raft = diagnose("raft", "--count=200")
    assert "node A is the leader of term" in raft and "database.create" in raft
    assert "must be one of A, B, C" in command("diagnose", "raft", "--url", nodes[0].url, "--node", "X", code=1)


def test_requests_are_watched_live_and_logged_at_the_level_debug(nodes):
    node = nodes[0]
    with ThreadPoolExecutor(1) as pool:
        watch = pool.submit(command, "diagnose", "requests", "--url", nodes[1].url, "--node=A", "--seconds=2")

        def has_ended():
            read(node.url + "/databases/shop/docs?id=users/1")
            call(node, "POST", "/databases/shop/queries", {"Query": "from Users"})
            return watch.done()

        wait_until(has_ended)
    assert re.search(r"200 +[\d.]+ ms GET /databases/shop/docs\?id=users/1", watch.result())
    assert "POST /databases/shop/queries from Users" in watch.result() and "monitoring" not in watch.result()

    call(node, "POST", "/admin/logs/configuration", {"Logs": {"MinLevel": "Debug"}})
    with pytest.raises(OSError, match="400"):
        read(node.url + "/databases/shop/queries?query=nonsense")
    call(node, "PUT", "/databases/shop/docs?id=users/2", {"@metadata": {"@collection": "Users"}})
    wait_until(lambda: "a batch of Auto/Users/ByPin" in command("diagnose", "logs", "--url", node.url))
    assert "GET /databases/{db}/queries status=400" in command("diagnose", "logs", "--url", node.url)
    assert "debug" not in command("diagnose", "logs", "--url", node.url, "--level=warn")
    assert re.search(r"Logs.MinLevel +debug +a request", command("diagnose", "settings", "--url", node.url))
    call(node, "POST", "/admin/logs/configuration", {"Logs": {"MinLevel": "Info"}})


def test_the_package_has_no_secrets_and_comes_although_a_node_is_frozen(nodes, tmp_path):
    first, frozen = nodes[0], nodes[2]
    string = {"Type": "Sql", "Name": "sql", "FactoryName": "Npgsql", "ConnectionString": f"Host=a;Password={SECRET}"}
    call(first, "PUT", "/databases/shop/admin/connection-strings", string)
    slow = f"from Users where Code = '{SECRET}' or Pin = $pin select {{ size: 'a'.repeat(5e6).toUpperCase().length }}"
    call(first, "POST", "/databases/shop/queries", {"Query": slow, "QueryParameters": {"pin": SECRET}})
    wait_until(lambda: f"Code = '{SECRET}'" in command("diagnose", "slow-queries", "--url", first.url))
    call(first, "PUT", "/databases/shop/cmpxchg?key=pin&index=0", {"Object": SECRET})
    call(first, "PUT", f"/databases/shop/docs?id={SECRET}", {"Text": "x" * 6_000_000})
    wait_until(lambda: SECRET in command("alerts", "--url", first.url, code=None))
    frozen.process.send_signal(signal.SIGSTOP)
    try:
        words = ("--url", first.url, "--data-dir", first.folder / "data", "-o", tmp_path / "all.zip")
        assert "node C gave no report" in command("collect", *words, code=8)
    finally:
        frozen.process.send_signal(signal.SIGCONT)
    with zipfile.ZipFile(tmp_path / "all.zip") as archive:
        files = {name: archive.read(name).decode() for name in archive.namelist()}
    assert [name for name, text in files.items() if SECRET in text] == []
    assert {"node-C/error.txt", "node-B/raft.json", "node-B/metrics.txt", "local/files.txt"} <= files.keys()
    assert "where Code = ? or Pin = $pin" in files["node-A/slow-queries.json"] and "Npgsql" in files["cluster.json"]
    assert "serve.py" in files["node-B/threads.json"] and "serve.py" in files["local/stacks.txt"]
    assert "already exists" in command("collect", *words, code=6)
