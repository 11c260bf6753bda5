"""Finds the test data and the programs that others have published. Tests that need a missing one are skipped.

`ci/test-data` puts them into build/test-data. docs/testing.md lists the sets, with their sources and licences.

A machine can also keep one copy for all its checkouts: in the folders that PYNORI_SHARED_DATA and PYNORI_PEER name, or
in the folders `shared/data` and `shared/peer` of any directory above the checkout.
"""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DOWNLOADS = ROOT / "build" / "test-data"


def published(*names: str) -> Path:
    """Return the folder of a data set, such as `published("json", "test_parsing")`. It may not exist."""
    return _locate(Path(*names), variable="PYNORI_SHARED_DATA", shared_folder="shared/data")


def csharp_runner() -> Path:
    """Return the command that compiles a C# program against RavenDB's .NET client and runs it. It may not exist."""
    return _locate(Path("csharp"), variable="PYNORI_PEER", shared_folder="shared/peer")


def why_skipped(folder: Path) -> str:
    """Return the reason that a test gives when it is skipped because a data set is missing."""
    return f"NOT CHECKED: {folder} is absent; docs/testing.md says under 'Test data of others' how to get it"


def _locate(name: Path, variable: str, shared_folder: str) -> Path:
    """Look in the folder that the environment variable names, else among the downloads and then the shared copies."""
    configured_folder = os.environ.get(variable)
    if configured_folder:
        return Path(configured_folder) / name
    for folder in (DOWNLOADS, *(parent / shared_folder for parent in ROOT.parents)):
        if (folder / name).exists():
            return folder / name
    return DOWNLOADS / name
