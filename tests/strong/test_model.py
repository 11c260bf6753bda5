"""Spin finds no fault in the models of the gate's protocol, and finds one without any of their rules."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.samples import sampled

HERE = Path(__file__).parent
MODELS = ("gate.pml", "pending.pml")
BUGS = sorted({(model, bug) for model in MODELS for bug in re.findall(r"BUG_[A-Z_]+", (HERE / model).read_text())})


def check_model(folder, model, *macros):
    subprocess.run(["spin", *(f"-D{macro}" for macro in macros), "-a", HERE / model], cwd=folder, check=True)
    subprocess.run(["gcc", "-w", "-DSAFETY", "-o", "pan", "pan.c"], cwd=folder, check=True)
    return subprocess.run(["./pan"], cwd=folder, capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize("model", MODELS)
def test_the_protocol_holds_in_all_states(tmp_path, model):
    report = check_model(tmp_path, model)
    assert "errors: 0" in report
    assert "not completed" not in report
    assert "too small" not in report


@pytest.mark.parametrize(("model", "bug"), sampled(BUGS, in_suite=2))
def test_each_rule_is_needed(tmp_path, model, bug):
    assert "assertion violated" in check_model(tmp_path, model, bug)
