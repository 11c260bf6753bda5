"""Compiles and runs C# programs against RavenDB's official .NET client, where a compiler is available."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.published import csharp_runner

CSHARP = csharp_runner()  # the command `csharp PROGRAM.cs [ARGUMENT ...]`, which may not exist
PROGRAM_SECONDS_MAX = 900  # the first run fetches the client

# The programs run only briefly, so .NET need not spend CPU time on optimizing their code or on spinning idle threads.
os.environ.update(DOTNET_TieredPGO="0", DOTNET_TC_CallCounting="0", DOTNET_ThreadPool_UnfairSemaphoreSpinLimit="0")

needs_dotnet = pytest.mark.skipif(
    not CSHARP.is_file(), reason="NOT CHECKED: the .NET client is absent; `ci/test-data dotnet` installs it"
)


def run_csharp(program: Path, *arguments: str | Path) -> str:
    """Compile a source file, run it, and return its output. The test fails unless it exits with 0."""
    command = [CSHARP, program, *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PROGRAM_SECONDS_MAX)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout
