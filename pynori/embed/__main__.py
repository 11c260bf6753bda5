"""Print the flags that compile and link a C program with the engine: `python -m pynori.embed --cflags --libs`.

The flags hold the paths of this interpreter and of these packages as lists of character codes, which need no quotes in
a shell or a makefile. `include/pynori_start.h` reads them.
"""

from __future__ import annotations

import argparse
import shlex
import sys
import sysconfig
from pathlib import Path

import pynori_core

import pynori
from pynori.runtime.files import filesystem
from pynori.runtime.system import host


def codes(text: str) -> str:
    """Return the UTF-8 bytes of a string as a list of values of C's signed `char`, with commas between them."""
    return ",".join(str(byte if byte < 128 else byte - 256) for byte in text.encode())


def include_flags() -> list[str]:
    return ["-I" + pynori_core.get_include(), "-I" + sysconfig.get_path("include")]


def compile_flags() -> list[str]:
    """Return the compiler flags: the folders of the headers, and macros with the paths that pynori_start needs."""
    folders = dict.fromkeys(
        str(Path(str(package.__file__)).resolve().parent.parent) for package in (pynori, pynori_core)
    )
    return [
        *include_flags(),
        "-DPYNORI_PYTHON=" + codes(sys.executable),
        "-DPYNORI_PATH=" + codes(":".join(folders)),
    ]


def link_flags() -> list[str]:
    """Return the flags that link the interpreter's library. Raises FileNotFoundError if this Python lacks that
    library.
    """
    settings = sysconfig.get_config_vars()
    name = f"python{settings['LDVERSION']}"
    system = shlex.split(f"{settings.get('LIBS', '')} {settings.get('SYSLIBS', '')}")
    # Py_ENABLE_SHARED does not tell: it is 0 for conda's Python and for a framework of macOS, which have this library.
    shared = Path(settings["LIBDIR"], f"lib{name}.dylib" if host.IS_MACOS else f"lib{name}.so")
    if filesystem.exists(shared):
        return [f"-L{shared.parent}", f"-Wl,-rpath,{shared.parent}", f"-l{name}", *system]
    static = Path(settings["LIBPL"], f"lib{name}.a")
    if not filesystem.exists(static):
        raise FileNotFoundError(
            f"{shared} is missing. Install the development files of this Python "
            "(Debian: python3-dev; conda: libpython)."
        )
    # The engine's modules look for the interpreter's symbols in the program itself.
    return [f"-L{static.parent}", f"-l{name}", *system, *shlex.split(str(settings.get("LINKFORSHARED", "")))]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m pynori.embed", description=(__doc__ or "").split("\n")[0])
    parser.add_argument("--include", action="store_true", help="only the -I flags, for Cython and C extensions")
    parser.add_argument("--cflags", action="store_true", help="flags for the compiler")
    parser.add_argument("--libs", action="store_true", help="flags for the linker")
    arguments = parser.parse_args()
    if not (arguments.include or arguments.cflags or arguments.libs):
        parser.error("expected at least one of --include, --cflags and --libs")
    flags: list[str] = []
    try:
        if arguments.cflags:
            flags += compile_flags()
        elif arguments.include:
            flags += include_flags()
        if arguments.libs:
            flags += link_flags()
    except FileNotFoundError as error:
        parser.exit(1, f"{error}\n")
    print(" ".join(flags))


if __name__ == "__main__":
    main()
