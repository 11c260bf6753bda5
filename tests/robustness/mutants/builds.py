"""Builds a copy of the engine in which some sources are replaced. Its other modules are those of the release build."""

import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Mapping
from pathlib import Path

ENGINE = Path(__file__).resolve().parents[3] / "ext" / "pynori_core"
DIRECTIVES = "boundscheck=False,wraparound=False,cdivision=True,initializedcheck=False,freethreading_compatible=True"
COMPILER_FLAGS = ("-fPIC", "-w", "-std=c11", "-fno-strict-aliasing", "-pthread")


def build(target: Path, sources: Mapping[str, str], optimization: str = "-O1") -> None:
    """Make `target` a folder for PYTHONPATH. Modules that it already has from the same sources are kept.

    sources: the text of each part that is replaced, by a name such as `storage/journal`.
    """
    core = target / "pynori_core"
    shutil.rmtree(core, ignore_errors=True)
    shutil.copytree(ENGINE, core)
    for part, text in sources.items():
        (core / f"{part}.pyx").write_text(text)
    for module in sorted({part.partition("/")[0] for part in sources}):
        library = target / f"{module}-{fingerprint(core, module)}{optimization}.so"
        if not library.exists():
            for outdated in target.glob(f"{module}-*.so"):
                outdated.unlink()
            compile_module(target, module, optimization).rename(library)
        shutil.copy(library, core / f"{module}{sysconfig.get_config_var('EXT_SUFFIX')}")


def fingerprint(core: Path, module: str) -> str:
    """Return a hash of everything that the module is compiled from."""
    digest = hashlib.sha256(f"{DIRECTIVES} {COMPILER_FLAGS} {sys.version}".encode())
    for path in sorted([*core.glob(f"{module}/*.pyx"), *core.rglob("*.pxd"), *core.rglob("*.h")]):
        digest.update(path.read_bytes())
    return digest.hexdigest()[:16]


def compile_module(target: Path, module: str, optimization: str) -> Path:
    cython = [sys.executable, "-m", "cython", "-3", "-X", DIRECTIVES, "-I", ".", "--module-name"]
    source = f"pynori_core/{module}/__init__.pyx"
    compiler = os.environ.get("CC", "cc").split()
    includes = ["-I", sysconfig.get_path("include"), "-I", "pynori_core/include"]
    for command in (
        [*cython, f"pynori_core.{module}", source, "-o", "module.c"],
        [*compiler, *COMPILER_FLAGS, optimization, *includes, "-c", "module.c", "-o", "module.o"],
        [*compiler, "-shared", "-pthread", "module.o", "-o", "module.so"],
    ):
        result = subprocess.run(command, cwd=target, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise RuntimeError(f"{module} does not compile with its mutants:\n{result.stderr[-4_000:]}")
    return target / "module.so"
