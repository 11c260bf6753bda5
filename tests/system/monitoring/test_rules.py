"""Each shipped rule of Prometheus fires on the trouble that it is for, and on no other, by promtool's unit tests."""

import re
import shutil
import subprocess

import pytest
import yaml

from tests.system.monitoring.test_cluster import RULES, SHIPPED

# For each rule: its series, each with healthy and with troubled values, and the expected summary of the alert. Values
# are in promtool's notation, one sample a minute: "1x90" repeats 1, and "0+6x90" grows by 6 each time.
CASES = {
    "PynoriNodeDown": ({"up": ("1x90", "0x90")}, "db1 does not respond"),
    "PynoriCriticalAlert": (
        {'pynori_alerts{kind="majority",severity="error"}': ("0x90", "1x90")}, "db1 has an alert of the kind majority",
    ),
    "PynoriAlert": (
        {'pynori_alerts{kind="backup",severity="error"}': ("0x90", "1x90"),
         'pynori_alerts{kind="slow-queries",severity="hint"}': ("1x90", "1x90")},
        "db1 has an alert of the kind backup",
    ),
    "PynoriWritesRefused": (
        {"pynori_disk_refuses": ("0x90", "1x90")}, "The disk of db1 is so full that new documents are refused",
    ),
    "PynoriDiskFillsUp": (
        {"pynori_disk_free_bytes": ("9e10-1e6x90", "9e10-1e8x90"), "pynori_disk_refuse_bytes": ("5e9x90", "5e9x90")},
        "At this rate, the disk of db1 is full within a day",
    ),
    "PynoriWalGrows": ({"lsm_wal_size_bytes": ("1e8x90", "5368709120x90")}, "The WAL of the shards on db1 has 5GiB"),
    "PynoriLeaderChangesOften": (
        {'raft_leader_changes_total{group="cluster"}': ("1x80 2x9", "0+1x90")},
        "db1 has seen several leaders within 15 minutes",
    ),
    "PynoriManyErrors": (
        {'kv_request_duration_ms_count{outcome="error"}': ("0+6x90", "0+60x90"),
         'kv_request_duration_ms_count{outcome="error",status="cas_mismatch"}': ("0+300x90", "0+300x90"),
         "kv_requests_total": ("0+600x90", "0+600x90")},
        "10% of the requests to db1 fail",
    ),
    "PynoriHighLatency": (
        {'kv_request_duration_ms_bucket{operation="get",le="100"}': ("0+60x90", "0x90"),
         'kv_request_duration_ms_bucket{operation="get",le="500"}': ("0+60x90", "0+60x90"),
         'kv_request_duration_ms_bucket{operation="get",le="+Inf"}': ("0+60x90", "0+60x90")},
        "The p99 of get on db1 is 496 ms",
    ),
    "PynoriSlowSyncs": (
        {'pynori_journal_sync_duration_ms_bucket{size="small",le="64"}': ("0+60x90", "0x90"),
         'pynori_journal_sync_duration_ms_bucket{size="small",le="164"}': ("0+60x90", "0+60x90"),
         'pynori_journal_sync_duration_ms_bucket{size="small",le="+Inf"}': ("0+60x90", "0+60x90")},
        "Syncs on db1 take 154 ms",
    ),
    "PynoriConflicts": (
        {'pynori_conflicts{database="Shop"}': ("0x80 2x9", "2x90")}, "2 documents of Shop are in conflict",
    ),
    "PynoriSubscriptionLags": (
        {'pynori_subscription_lag_seconds{subscription="mail"}': ("60x90", "1200x90")},
        "The subscription mail is 20m 0s behind",
    ),
    "PynoriCompactionThrottlesWrites": (
        {"lsm_write_pressure": ("0x90", "9x90")}, "Compaction on db1 does not keep up with the writes",
    ),
    "PynoriSlowCompactions": (
        {'lsm_compaction_duration_ms_bucket{level="L0",le="1000"}': ("0+1x90", "0x90"),
         'lsm_compaction_duration_ms_bucket{level="L0",le="11000"}': ("0+1x90", "0+1x90"),
         'lsm_compaction_duration_ms_bucket{level="L0",le="+Inf"}': ("0+1x90", "0+1x90")},
        "Flushes on db1 take 10.5 s",
    ),
    "PynoriShardsUnderReplicated": (
        {"kv_shards_under_replicated": ("0x80 7x9", "7x90")}, "7 shards have a replica on a failed node",
    ),
}  # fmt: skip
TARGET = {"job": "pynori", "cluster": "main", "instance": "db1"}


def case(rule):
    """Return a promtool test in which only the series of `rule` are in trouble, so that only it may fire.

    With an empty `rule`, all series are healthy and nothing may fire.
    """
    series = []
    for name, (own, _) in CASES.items():
        for selector, values in own.items():
            metric, _, labels = selector.rstrip("}").partition("{")
            labels = ",".join(filter(None, [labels, *(f'{key}="{value}"' for key, value in TARGET.items())]))
            series.append({"series": f"{metric}{{{labels}}}", "values": values[name == rule.get("alert")]})
    firing = [{"labels": f'{{alertname="{rule["alert"]}"}}', "value": 1}] if rule else []
    expression = 'count by (alertname) (ALERTS{alertstate="firing"})'
    test = {"interval": "1m", "input_series": series}
    test["promql_expr_test"] = [{"expr": expression, "eval_time": "89m", "exp_samples": firing}]
    if rule:
        first = next(iter(CASES[rule["alert"]][0]))
        labels = TARGET | dict(re.findall(r'(\w+)="([^"]*)"', first))
        kept = re.search(r" by \(([^)]*)\)", rule["expr"])
        labels = {key: value for key, value in labels.items() if key != "le" and (not kept or key in kept[1])}
        annotations = rule["annotations"] | {"summary": CASES[rule["alert"]][1]}
        alert = {"exp_labels": labels | rule["labels"], "exp_annotations": annotations}
        test["alert_rule_test"] = [{"eval_time": "89m", "alertname": rule["alert"], "exp_alerts": [alert]}]
    return test


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool: apt-get install prometheus")
def test_each_rule_fires_alone(tmp_path):
    tests = {"rule_files": [str(SHIPPED / "rules.yml")], "tests": [case(rule) for rule in ({}, *RULES)]}
    (tmp_path / "tests.yml").write_text(yaml.safe_dump(tests))
    done = subprocess.run(["promtool", "test", "rules", tmp_path / "tests.yml"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
