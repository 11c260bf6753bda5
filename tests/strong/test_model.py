"""Spin finds no fault in the model of the gate's protocol, and finds one without any of its rules."""

import re
import subprocess
from pathlib import Path

import pytest

MODEL = Path(__file__).with_name("gate.pml")
BUGS = sorted(set(re.findall(r"BUG_[A-Z_]+", MODEL.read_text())))


def check_model(folder, *macros):
    subprocess.run(["spin", *(f"-D{macro}" for macro in macros), "-a", MODEL], cwd=folder, check=True)
    subprocess.run(["gcc", "-w", "-DSAFETY", "-o", "pan", "pan.c"], cwd=folder, check=True)
    return subprocess.run(["./pan"], cwd=folder, capture_output=True, text=True, check=True).stdout


def test_the_protocol_holds_in_all_states(tmp_path):
    report = check_model(tmp_path)
    assert "errors: 0" in report
    assert "not completed" not in report
    assert "too small" not in report


@pytest.mark.parametrize("bug", BUGS)
def test_each_rule_is_needed(tmp_path, bug):
    assert "assertion violated" in check_model(tmp_path, bug)
