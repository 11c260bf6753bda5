"""The examples of ETL run by one command each, and check themselves."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.parametrize("name", ["companion_documents", "order_reports", "write_behind"])
def test_an_example_checks_itself(name):
    done = subprocess.run([sys.executable, ROOT / f"examples/etl/{name}.py"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
