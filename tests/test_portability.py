"""What is specific to one system is named only in the engine's `pynori_system.h` and in Python's `host.py`."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
OWNERS = (ROOT / "ext/pynori_core/include/pynori_system.h", ROOT / "pynori/runtime/system/host.py")
DRILL = ROOT / "pynori/drill"  # It injects faults with Linux's namespaces and its dynamic linker.

SPECIFIC_NAME = re.compile(
    r"""eventfd\w* | EFD_\w+ | epoll\w* | EPOLL\w+ | timerfd\w* | pidfd\w* | inotify\w* | kqueue | POLLRDHUP
    | sem_(t|init|post|wait) | pthread_(condattr_setclock|getcpuclockid|[gs]etname_np) | sched_[gs]etaffinity
    | O_(TMPFILE|PATH|DIRECT|DSYNC|NOATIME) | memfd_create | (posix_)?fallocate | posix_fadvise | p(read|write)v2
    | fdatasync | sync_file_range | copy_file_range | statx | f?statfs | dup3 | pipe2 | F_OFD_\w+ | F_SETLEASE
    | accept4 | SOCK_(NONBLOCK|CLOEXEC) | SO_PEERCRED | TCP_(INFO|CORK|QUICKACK|KEEPIDLE|DEFER_ACCEPT|USER_TIMEOUT)
    | mremap | MAP_(NORESERVE|POPULATE) | MADV_(HUGEPAGE|POPULATE\w+|DONTDUMP|DONTFORK) | malloc_trim | mallopt
    | syscall | prctl | prlimit | getrandom | adjtimex | RUSAGE_THREAD | CLOCK_(BOOTTIME|\w+_COARSE)
    | __linux__ | __GLIBC__ | __APPLE__""",
    re.VERBOSE,
)
# A plain fsync compiles everywhere, but is not durable on macOS.
SPECIFIC_STRINGS = ('"/proc', '"proc/', '"/sys/', '"sys/', '"/dev/shm', "<linux/", "fsync(", "os.fsync")


def specific_parts(source: str) -> list[str]:
    names = filter(SPECIFIC_NAME.fullmatch, set(re.findall(r"\w+", source)))
    return [*names, *(string for string in SPECIFIC_STRINGS if string in source)]


def test_only_two_files_name_what_is_specific_to_a_system() -> None:
    patterns = ("pynori/**/*.py", "ext/**/*.py", "ext/**/*.pyx", "ext/**/*.pxd", "ext/**/*.h")
    paths = [path for pattern in patterns for path in ROOT.glob(pattern) if "node_modules" not in path.parts]
    violations = [
        f"{path.relative_to(ROOT)}: {part}"
        for path in paths
        if path not in OWNERS and not path.is_relative_to(DRILL)
        for part in specific_parts(path.read_text())
    ]
    assert not violations, "Use pynori_system.h or pynori.runtime.system.host instead of:\n" + "\n".join(violations)


def test_the_search_finds_them_in_those_files() -> None:
    for path in OWNERS:
        assert {"eventfd", "memfd_create", '"/proc'} <= set(specific_parts(path.read_text()))
