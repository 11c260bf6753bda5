"""Builds a release from the history of this repository."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.servers import ROOT

RELEASE_COMMITS = {"0.2.0": "7c15a76f", "0.3.0": "24e050f1", "0.4.0": "f0c75fc1"}  # by version
LAST_RELEASE = "0.4.0"
QUICKJS = "quickjs-ng==0.17.0.2"  # The releases declare the C interface of this version.


def build_release(release: str) -> Path:
    """Build a version, a tag or a commit below build/, unless it is there already, and return its folder."""
    commit = RELEASE_COMMITS.get(release, release)
    folder = ROOT / "build" / f"release-{commit}"
    if not (done := folder / "built").exists():
        folder.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        subprocess.run(
            [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace", "--parallel", "2"],
            cwd=folder,
            check=True,
            env={key: value for key, value in os.environ.items() if key != "PYTHONPATH"},
        )
        subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--target", folder, QUICKJS], check=True)
        done.touch()
    return folder
