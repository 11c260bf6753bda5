"""What the packages hold: the source package all that a build takes, the installed one what others compile against."""

import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

from tests.embed.compile import ROOT, run

CORE = "ext/pynori_core/"


def tracked(folder: str) -> set[str]:
    done = subprocess.run(["git", "ls-files", folder], cwd=ROOT, capture_output=True, text=True, check=True)
    return {name for name in done.stdout.splitlines() if (ROOT / name).is_file()}


def setup(tmp_path: Path, *words: str) -> None:
    done = run(sys.executable, "setup.py", "--quiet", "egg_info", "--egg-base", str(tmp_path), *words)
    assert done.returncode == 0, done.stderr


def test_source_package_has_the_sources(tmp_path: Path) -> None:
    """An sdist holds every file of the engine, of the server and of the manual."""
    setup(tmp_path, "sdist", "--dist-dir", str(tmp_path))
    (archive,) = tmp_path.glob("*.tar.gz")
    with tarfile.open(archive) as packed:
        names = {name.partition("/")[2] for name in packed.getnames()}
    assert (tracked("ext/pynori_core") | tracked("pynori") | tracked("docs")) - names == set()


def test_declarations_and_headers_are_installed(tmp_path: Path) -> None:
    """Every .pxd, .pyi and header of the engine lies beside its modules; of the Studio only the built files come."""
    setup(tmp_path, "build_py", "--build-lib", str(tmp_path / "lib"))
    wanted = {name.removeprefix(CORE) for name in tracked(CORE) if name.endswith((".pxd", ".pyi", ".h"))}
    folder = tmp_path / "lib" / "pynori_core"
    assert "trees/btree.pxd" in wanted
    assert {name for name in wanted if not (folder / name).is_file()} == set()
    sources = tracked("pynori/studio") - tracked("pynori/studio/dist")
    assert {name for name in tracked("pynori") if not (tmp_path / "lib" / name).is_file()} == sources
    manual = tmp_path / "lib" / "pynori" / "manual"
    assert {name for name in tracked("docs") if not (manual / name.removeprefix("docs/")).is_file()} == set()


def test_a_copy_without_sources_is_refused(tmp_path: Path) -> None:
    """Building without a Cython source ends with a message, not with a package that cannot start."""
    shutil.copy(ROOT / "setup.py", tmp_path)
    done = run(sys.executable, "setup.py", "build_ext", directory=tmp_path)
    assert done.returncode != 0
    assert "no Cython sources" in done.stderr


def test_a_spawned_worker_of_cython_does_not_start_another_build() -> None:
    done = run(sys.executable, "-c", "import runpy; runpy.run_path('setup.py', run_name='__mp_main__')")
    assert (done.returncode, done.stderr) == (0, "")
