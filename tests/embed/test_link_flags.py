"""`python -m pynori.embed --libs` finds the interpreter's library in each kind of installation."""

import sysconfig

import pytest

from pynori.embed.__main__ import link_flags
from pynori.runtime.system import host


def flags_of_installation(folder, is_macos=False):
    settings = {"LDVERSION": "3.14", "LIBDIR": folder, "LIBPL": folder, "LINKFORSHARED": "-rdynamic"}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sysconfig, "get_config_vars", lambda: {**settings, "Py_ENABLE_SHARED": 0})
        patch.setattr(host, "IS_MACOS", is_macos)
        return link_flags()


@pytest.mark.parametrize("suffix", ["so", "dylib"])
def test_a_shared_library_beside_a_static_interpreter_is_used(tmp_path, suffix):
    (tmp_path / f"libpython3.14.{suffix}").touch()
    flags = flags_of_installation(tmp_path, is_macos=suffix == "dylib")
    assert flags == [f"-L{tmp_path}", f"-Wl,-rpath,{tmp_path}", "-lpython3.14"]


def test_a_static_library_exports_its_symbols(tmp_path):
    (tmp_path / "libpython3.14.a").touch()
    assert flags_of_installation(tmp_path) == [f"-L{tmp_path}", "-lpython3.14", "-rdynamic"]


def test_a_missing_library_is_named(tmp_path):
    with pytest.raises(FileNotFoundError, match=r"libpython3\.14\.so is missing"):
        flags_of_installation(tmp_path)
