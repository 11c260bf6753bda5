"""The extensions of `pynori_core` and their builds: release, and what PYNORI_VARIANT names instead.

Each folder of ext/pynori_core is one extension module, whose `__init__.pyx` lists its parts; so is each .pyx beside the
folders. They are translated and compiled when they are built, not whenever a tool asks for the package's name, and on
all processors. What Cython adds to every module stands once, in `pynori_core.cython_runtime`. `ci/build VARIANT`
builds each variant into a directory of its own, so that none disturbs another:

    release   what is installed
    debug     bounds checks, freed memory filled with a pattern, live handles counted, and the module `hooks`, which
              opens C-level functions to tests/core
    asan      debug under the address and undefined-behaviour sanitizers of gcc
    tsan      release under the thread sanitizer of gcc
    fuzz      debug under the address and undefined-behaviour sanitizers of clang, instrumented for libFuzzer
    cov       release directives, not optimised, counting executed lines and branches for gcov
    posix     release directives, not optimised, with the POSIX forms of pynori_system.h in place of Linux's
    macos     the same for arm64 macOS, with the cross-compiler that ci/macos sets up

PYNORI_LINK_LZ4=1 links the engine with the system's liblz4, so that it runs without the package `lz4`.
"""

import gc
import os
import sys
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py

DEBUG_FLAGS = ["-O1", "-g", "-DPYNORI_DEBUG=1"]
SANITIZE = ["-fno-omit-frame-pointer", "-fsanitize=address,undefined", "-fno-sanitize-recover=undefined"]
# Variant: flags of the compiler, flags of the linker.
VARIANTS = {
    "release": (["-O2", "-g0", "-D_FORTIFY_SOURCE=2"], []),
    "debug": (DEBUG_FLAGS, []),
    "asan": ([*DEBUG_FLAGS, *SANITIZE], ["-fsanitize=address,undefined"]),
    "tsan": (["-O1", "-g", "-fno-omit-frame-pointer", "-fsanitize=thread"], ["-fsanitize=thread"]),
    # The sanitizers' runtime is in the fuzzer's executable, which loads these modules.
    "fuzz": (
        [*DEBUG_FLAGS, *SANITIZE, "-fsanitize=fuzzer-no-link", "-Wno-unknown-warning-option"],
        ["-fsanitize=fuzzer-no-link", "-shared"],
    ),
    "cov": (["-O0", "-g", "--coverage", "-fprofile-update=atomic", "-fprofile-abs-path"], ["--coverage"]),
    "posix": (["-O0", "-g0", "-DPYNORI_POSIX=1"], []),
    # A module may leave symbols to the interpreter, so only the compiler can tell that macOS lacks a function.
    "macos": (["-O0", "-g0", "-Werror=implicit-function-declaration", "-Werror=unguarded-availability-new"], []),
}
VARIANT = os.environ.get("PYNORI_VARIANT", "release")
DEBUG = VARIANT in ("debug", "asan", "fuzz")
FOR_MACOS = sys.platform == "darwin" or VARIANT == "macos"
DEBUG_ONLY = {"hooks"}
ROOT = Path("ext/pynori_core")
BUILD_DIR = "build/cython-debug" if DEBUG else "build/cython"
COLD = {"pynori_core.tools"}  # they wait for the disk and for other modules, and are optimised for size
SHARED = "pynori_core.cython_runtime"

variant_compile_args, variant_link_args = VARIANTS[VARIANT]
compile_args = [
    "-std=c11",
    "-fno-strict-aliasing",
    "-ffp-contract=off",  # On arm64, clang would fuse multiplications with additions, and round differently.
    "-Wno-unused-function",
    "-Wno-misleading-indentation",  # it says nothing about generated code, and takes an eighth of the compiler's time
    "-pipe",
    "-fstack-protector-strong",
    "-Wformat",
    "-Werror=format-security",  # as Debian builds: what fails there fails here
]
# No code names the functions of liblz4, because they are looked up. So the linker must be told to keep it.
if FOR_MACOS:
    link_args = ["-pthread"]
    keep_lz4_args = ["-Wl,-needed-llz4"]
    strip_arg = "-Wl,-x"
else:
    link_args = ["-pthread", "-Wl,-z,relro,-z,now"]
    keep_lz4_args = ["-Wl,--no-as-needed", "-llz4"]
    strip_arg = "-s"
lz4_link_args = keep_lz4_args if os.environ.get("PYNORI_LINK_LZ4") == "1" else []


def processor_count() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def extension(name: str, source: str) -> Extension:
    for_size = ["-Os"] if name in COLD and VARIANT == "release" else []
    return Extension(
        name,
        [source],
        include_dirs=[str(ROOT / "include")],
        depends=[str(each) for each in sorted((ROOT / "include").glob("*.h"))],
        extra_compile_args=compile_args + variant_compile_args + for_size,
        extra_link_args=link_args + variant_link_args + (lz4_link_args if name == "pynori_core.base" else []),
    )


def extensions() -> list[Extension]:
    """The rooms, largest first so that no processor waits for it in the end, and what Cython shares between them."""
    rooms = {path.parent: path for path in ROOT.glob("*/__init__.pyx")}
    single = {path.with_suffix(""): path for path in ROOT.glob("*.pyx") if DEBUG or path.stem not in DEBUG_ONLY}
    if not rooms:
        sys.exit(f"setup.py: no Cython sources below {ROOT.resolve()}: this copy of Pynori is not complete")
    sizes = {place: sum(part.stat().st_size for part in place.parent.glob(f"{place.name}/*.pyx")) for place in rooms}
    found = {**rooms, **single}
    modules = [
        extension(".".join(place.relative_to("ext").parts), str(found[place]))
        for place in sorted(found, key=lambda place: (-sizes.get(place, 0), place))
    ]
    return [*modules, extension(SHARED, SHARED.replace(".", "/") + ".c")]


class BuildInParallel(build_ext):
    """Translates what has changed, then compiles it, both on as many processors as this process may use."""

    def finalize_options(self) -> None:
        super().finalize_options()
        self.parallel = self.parallel or processor_count()

    def run(self) -> None:
        from Cython.Build import cythonize

        gc.set_threshold(200_000, 50, 1_000)  # Cython spends a fifth of its time on collections that free nothing
        translated = cythonize(
            self.extensions,
            include_path=["ext"],
            build_dir=BUILD_DIR,
            nthreads=self.parallel,
            shared_utility_qualified_name=SHARED,
            compiler_directives={
                "language_level": "3",
                "boundscheck": DEBUG,
                "wraparound": False,
                "cdivision": True,
                "initializedcheck": False,
                "freethreading_compatible": True,
                "embedsignature": True,
                "emit_code_comments": VARIANT != "release",
            },
        )
        made = {each.name: each.sources for each in translated}
        for each in self.extensions:
            each.sources = made[each.name]
            if VARIANT == "release" and "bdist_wheel" in self.distribution.commands:
                each.extra_link_args.append(strip_arg)  # a build in place keeps its symbols, for profilers
        super().run()


class BuildWithManual(build_py):
    """Also copies the manual into the package, from where the Studio shows it."""

    def run(self) -> None:
        super().run()
        if not self.editable_mode:
            self.copy_tree("docs", str(Path(self.build_lib, "pynori", "manual")))


# The processes in which Cython translates import this file.
if __name__ == "__main__":
    setup(ext_modules=extensions(), cmdclass={"build_ext": BuildInParallel, "build_py": BuildWithManual})
