"""Everything that Python code asks of the operating system, and that differs from one system to the next.

Each service has a Linux form and a POSIX form. PYNORI_VARIANT=posix selects the latter on Linux, so that it can be
tested there. macOS runs the POSIX form, and has a branch of its own only where that form would be missing or unsafe.
A measurement that a system does not offer is reported as unknown. `pynori_system.h` does the same for the engine.

Every program that opens a database imports this module, so it imports the slower libraries only where it needs them.
That includes psutil, which takes the measurements that it has.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import functools
import math
import os
import resource
import select
import socket
import struct
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    import ctypes

IS_LINUX: Final[bool] = sys.platform == "linux" and os.environ.get("PYNORI_VARIANT") != "posix"
IS_MACOS: Final[bool] = sys.platform == "darwin"


@functools.cache
def _libc() -> ctypes.CDLL:
    import ctypes

    return ctypes.CDLL(None)


def _call_for_bytes(function: str, *arguments: object, size: int) -> bytes | None:
    """Call a C function whose last argument is a buffer for its result. Return that, or None unless it returns 0."""
    import ctypes

    buffer = ctypes.create_string_buffer(size)
    return buffer.raw if getattr(_libc(), function)(*arguments, buffer) == 0 else None


def _read_report(file: Path) -> str:
    """Return a file in which Linux reports something, or "" if there is none, as under /proc on other systems."""
    if not IS_LINUX and file.parts[1] in ("proc", "sys"):
        return ""
    try:
        return file.read_text(errors="surrogateescape")
    except OSError:
        return ""


# ---------------------------------------------------------------- files

# The folder in which `N/name` is resolved within the directory that descriptor N has open, or "" if there is none.
DESCRIPTOR_LINKS: Final = "/proc/self/fd" if IS_LINUX and os.path.isdir("/proc/self/fd") else ""
# A folder that all users share, and whose files need not outlast a boot.
VOLATILE_FOLDER: Final = "/dev/shm" if IS_LINUX else "/tmp"

_MACOS_F_FULLFSYNC = 51
_MACOS_STATFS = struct.Struct("=I4xQ8xQ2136x")  # f_bsize, f_blocks and f_bavail of `struct statfs`
_ZEROS_SIZE = 2**20  # of one write

# For the system call statx, which Python does not offer.
_AT_FDCWD = -100
_STATX_BTIME = 0x800
_STATX_SIZE_BYTES = 256
_STATX_FIELDS = struct.Struct("=I76xqI")  # stx_mask, and the seconds and nanoseconds of stx_btime


def sync_file(descriptor: int) -> None:
    """Make a file or a directory durable, or raise OSError."""
    if IS_MACOS:
        # fsync does not flush the drive there. It stands in only where the file system has nothing better.
        try:
            fcntl.fcntl(descriptor, _MACOS_F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Make a file durable, perhaps without its timestamps, or raise OSError."""
    if IS_LINUX:
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def allocate_file(descriptor: int, size: int) -> None:
    """Give an empty file so many bytes of the disk, or raise OSError."""
    if IS_LINUX:
        os.posix_fallocate(descriptor, 0, size)
        return
    offset = 0
    while offset < size:
        offset += os.pwrite(descriptor, bytes(min(_ZEROS_SIZE, size - offset)), offset)


class DiskUsage(NamedTuple):
    total: int  # bytes
    free: int  # bytes that a user without privileges can fill


def disk_usage(path: Path) -> DiskUsage:
    """Measure the file system that holds a path, or raise OSError."""
    if IS_MACOS:
        # statvfs counts blocks in 32 bits there, which overflow at 16 TB. On Intel, the plain name has an older layout.
        function = "statfs$INODE64" if hasattr(_libc(), "statfs$INODE64") else "statfs"
        report = _call_for_bytes(function, os.fsencode(path), size=_MACOS_STATFS.size)
        if report is not None:  # Otherwise the call below names the error.
            block_size, block_count, free_count = _MACOS_STATFS.unpack(report)
            return DiskUsage(block_count * block_size, free_count * block_size)
    status = os.statvfs(path)
    return DiskUsage(status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize)


def open_directory(directory: Path) -> int:
    """Return a descriptor that only serves to identify a directory, or raise OSError."""
    return os.open(directory, os.O_DIRECTORY | (os.O_PATH if IS_LINUX else os.O_RDONLY))


def birth_ns(path: Path) -> int:
    """Return when a file was created, or 0 if the system does not record it."""
    if not IS_LINUX:
        return int(getattr(path.stat(), "st_birthtime", 0) * 10**9)
    if not hasattr(_libc(), "statx"):
        return 0
    status = _call_for_bytes("statx", _AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, size=_STATX_SIZE_BYTES)
    if status is None:
        return 0
    mask, seconds, nanoseconds = _STATX_FIELDS.unpack_from(status)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0


def is_within(path: Path, folder: Path) -> bool:
    """Return whether a resolved path is a resolved folder, or leads into it. The path need not exist.

    Names on macOS ignore case and Unicode normalization, so different spellings do not prove different folders.
    """
    if path.is_relative_to(folder):
        return True
    if IS_LINUX:
        return False
    for ancestor in (path, *path.parents):
        with contextlib.suppress(OSError):
            if ancestor.samefile(folder):
                return True
    return False


@contextlib.contextmanager
def paths_of_secret(secret: bytes) -> Iterator[tuple[str, str]]:
    """Yield two paths, from each of which this process can read a few kilobytes once. They never reach a disk."""
    if not IS_LINUX:
        with _pipe_with(secret) as first, _pipe_with(secret) as second:
            yield first, second
        return
    descriptor = offer_memory_file("credential")
    if descriptor is None:
        descriptor = os.open("/dev/shm", os.O_TMPFILE | os.O_WRONLY, 0o600)
    with open(descriptor, "wb", buffering=0) as file:
        file.write(secret)
        path = f"/proc/self/fd/{descriptor}"
        yield path, path


@contextlib.contextmanager
def _pipe_with(content: bytes) -> Iterator[str]:
    reader, writer = os.pipe()
    with open(reader, "rb", buffering=0):
        with open(writer, "wb", buffering=0) as pipe:
            os.set_blocking(writer, False)
            if pipe.write(content) != len(content):
                raise OSError(errno.EFBIG, f"a credential of {len(content)} bytes does not fit into a pipe")
        yield f"/dev/fd/{reader}"


def file_system(folder: Path) -> tuple[str, set[str]]:
    """Return the type and the options of the mount that holds a resolved path. The type is "" if it is unknown."""
    import psutil

    with contextlib.suppress(OSError, ValueError):
        mounts = [mount for mount in psutil.disk_partitions(all=True) if folder.is_relative_to(mount.mountpoint)]
        mount = max(reversed(mounts), key=lambda mount: len(mount.mountpoint))  # A later mount hides an earlier one.
        return mount.fstype, set(mount.opts.split(","))
    return "", set()


# ---------------------------------------------------------------- waiting

ONE_EVENT: Final = 1 << 30  # EPOLLONESHOT, whose name gevent may have removed
_ONE = struct.pack("=Q", 1)
_PIPE_SIZE = 65_536


class Wake:
    """A descriptor, `reader`, that is readable from `set` until `clear`. The engine sets it through `writer`."""

    def __init__(self) -> None:
        if IS_LINUX:
            self.reader = self.writer = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        else:
            self.reader, self.writer = os.pipe()
            os.set_blocking(self.reader, False)
            os.set_blocking(self.writer, False)

    def set(self) -> None:
        with contextlib.suppress(BlockingIOError):  # It is full, and so it is readable already.
            os.write(self.writer, _ONE)

    def clear(self) -> None:
        """Clear it, or raise BlockingIOError if it is not set."""
        os.read(self.reader, len(_ONE) if IS_LINUX else _PIPE_SIZE)

    def close(self) -> None:
        if self.writer != self.reader:
            os.close(self.writer)
        os.close(self.reader)


def has_socket_sets() -> bool:
    """Return whether `open_socket_set` works. POSIX has no such sets, and gevent removes them."""
    return IS_LINUX and hasattr(select, "epoll")


def open_socket_set() -> select.epoll:
    """Return a set of sockets that has a descriptor of its own, which an event loop can watch."""
    return select.epoll()


class Listener:
    """A listening socket at which one thread waits, until another one stops it.

    Only Linux ends a wait for a connection when the socket is shut down.
    """

    def __init__(self, listening: socket.socket) -> None:
        self._socket = listening
        self._stopped = None if IS_LINUX else Wake()

    def accept(self) -> socket.socket:
        """Wait for a connection and return it. After `stop`, raise OSError."""
        if self._stopped is not None:
            poll = select.poll()
            poll.register(self._socket, select.POLLIN)
            poll.register(self._stopped.reader, select.POLLIN)
            if self._stopped.reader in dict(poll.poll()):
                raise OSError(errno.EINVAL, "the socket no longer listens")
            self._socket.setblocking(False)  # The peer may have left since the poll.
        return self._socket.accept()[0]

    def stop(self) -> None:
        if self._stopped is None:
            self._socket.shutdown(socket.SHUT_RDWR)
        else:
            self._stopped.set()

    def close(self) -> None:
        self._socket.close()
        if self._stopped is not None:
            self._stopped.close()
            self._stopped = None


# ---------------------------------------------------------------- sockets

_MACOS_MSG_NOSIGNAL = 0x80000
# The flag of a send that raises no SIGPIPE. A Python that was built for an old macOS lacks its name.
SEND_WITHOUT_SIGNAL: Final[int] = _MACOS_MSG_NOSIGNAL if IS_MACOS else socket.MSG_NOSIGNAL

_SOCKET_PATH_SIZE_MAX = 107 if IS_LINUX else 103
_MACOS_TCP_RXT_CONNDROPTIME = 0x80
# Of Linux's `tcp_info`: tcpi_unacked, tcpi_bytes_acked and tcpi_notsent_bytes, which it has had since 4.6.
_TCP_INFO = struct.Struct("=24xI92xQ16xI")


@contextlib.contextmanager
def socket_address(path: Path) -> Iterator[str]:
    """Yield an address for the Unix socket at a path. If the path is too long, it leads through a link."""
    if len(bytes(path)) <= _SOCKET_PATH_SIZE_MAX:
        yield str(path)
    elif DESCRIPTOR_LINKS:
        folder = open_directory(path.parent)
        try:
            yield f"{DESCRIPTOR_LINKS}/{folder}/{path.name}"
        finally:
            os.close(folder)
    else:
        import tempfile

        with tempfile.TemporaryDirectory(prefix="pynori-", dir="/tmp") as private:  # TMPDIR may be long itself.
            link = Path(private, "folder")
            link.symlink_to(path.parent.absolute())
            yield str(link / path.name)


def defer_accepts(listening: socket.socket, seconds: int) -> None:
    """Let the kernel keep a connection that has sent nothing for so long, where it can."""
    if IS_LINUX:
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, seconds)


def limit_retransmission(connection: socket.socket, time_ms: int) -> None:
    """Let the kernel end a TCP connection whose output stays unacknowledged for so long, where it can."""
    if IS_LINUX:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, time_ms)
    elif IS_MACOS:
        with contextlib.suppress(OSError):  # macOS refuses options once the peer has reset the connection.
            connection.setsockopt(socket.IPPROTO_TCP, _MACOS_TCP_RXT_CONNDROPTIME, math.ceil(time_ms / 1_000))


def tcp_progress(connection: socket.socket) -> tuple[int, int, int] | None:
    """Return the unacknowledged segments, the acknowledged bytes and the unsent bytes, or None if they are unknown."""
    if not IS_LINUX:
        return None
    try:
        return _TCP_INFO.unpack(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size))
    except OSError, struct.error:
        return None


def port_owner(port: int) -> str | None:
    """Return `process 4242 (name)` for the process that listens on `port`, or None when that cannot be seen."""
    import psutil

    with contextlib.suppress(OSError, psutil.Error):
        for connection in psutil.net_connections("tcp"):
            if connection.status == psutil.CONN_LISTEN and connection.laddr[1:] == (port,) and connection.pid:
                return f"process {connection.pid} ({psutil.Process(connection.pid).name()})"
    return None


# ---------------------------------------------------------------- processes and threads

_MFD_CLOEXEC = 1
_MACOS_OPEN_MAX = 10_240  # the most that setrlimit and poll always accept
_THREAD_STATES = {"R": "running", "S": "sleeping", "D": "waiting for the disk", "T": "stopped", "t": "traced"}


def cpu_time_ms(process_id: int) -> float:
    """Return the CPU time of a child that has not been waited for. Raises OSError when there is no such process."""
    if IS_LINUX:
        # Each call of a script is charged by this. psutil counts in steps of 10 ms here, which is longer than most.
        return time.clock_gettime(~process_id << 3 | 2) * 1_000  # the id that clock_getcpuclockid would compute
    import psutil

    try:
        times = psutil.Process(process_id).cpu_times()
    except psutil.Error:
        raise ProcessLookupError(process_id) from None
    return (times.user + times.system) * 1_000


def is_runnable(process_id: int) -> bool:
    """Return whether the main thread of a process runs or waits for the CPU, also under a container's quota."""
    if IS_LINUX:
        return _read_report(Path(f"/proc/{process_id}/stat")).rpartition(") ")[2].startswith("R")
    import subprocess  # On macOS, psutil has only the state of the process, which also runs while its threads sleep.

    try:
        state = subprocess.check_output(["/bin/ps", "-o", "state=", "-p", str(process_id)])
    except OSError, subprocess.CalledProcessError:
        return False
    return state.strip().startswith(b"R")


def process_memory(process_id: int | None = None) -> tuple[int, int]:
    """Return the resident bytes of a process, and those of them that no file backs. Both are 0 if they are unknown."""
    import psutil

    with contextlib.suppress(OSError, psutil.Error):
        process = psutil.Process(process_id)
        memory = process.memory_info()
        return memory.rss, process.memory_full_info().uss if IS_MACOS else memory.rss - memory.shared
    return 0, 0


def count_descriptors() -> int:
    """Return how many files and sockets this process has open, or raise OSError.

    The budget of connections asks this on the event loop. psutil always lists them, which takes 4 ms for 10,000.
    """
    if not IS_LINUX:
        return len(os.listdir("/dev/fd")) - 1  # The listing takes one itself.
    return os.stat("/proc/self/fd").st_size or len(os.listdir("/proc/self/fd"))  # the size, since Linux 6.2


def raise_open_files_max() -> None:
    """Raise the soft limit of open files as far as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = max(soft, min(hard, _MACOS_OPEN_MAX)) if IS_MACOS else hard
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest, hard))


def descriptor_of(process_id: int, *targets: str) -> Path | None:
    """Return a path through which one of these open files of a process can be opened, or None."""
    if not IS_LINUX:
        return None
    with contextlib.suppress(OSError):  # It belongs to another user, or has ended.
        for descriptor in Path(f"/proc/{process_id}/fd").iterdir():
            with contextlib.suppress(OSError):  # It was closed meanwhile.
                if os.readlink(descriptor) in targets:
                    return descriptor
    return None


def offer_memory_file(name: str) -> int | None:
    """Open a file in memory that other processes can find by its name, or return None if the system has none."""
    # A Python that was built for an old C library, as conda's is, lacks `os.memfd_create`.
    if not IS_LINUX or not hasattr(_libc(), "memfd_create"):
        return None
    descriptor: int = _libc().memfd_create(name.encode(), _MFD_CLOEXEC)
    return None if descriptor < 0 else descriptor


def find_memory_file(process_id: int, name: str) -> Path | None:
    """Return a path to the file that a process has opened with `offer_memory_file`, or None."""
    return descriptor_of(process_id, f"/memfd:{name} (deleted)")


def describe_threads(process_id: int) -> Iterator[dict[str, Any]]:
    """Describe the threads of a process. POSIX cannot list them, so its form knows only Python's own.

    psutil has neither their names, nor their states, nor what they wait for.
    """
    if not IS_LINUX:
        if process_id == os.getpid():
            unknown = {"State": "unknown", "CpuSeconds": 0.0, "WaitsIn": None}
            yield from ({"Id": thread.native_id, "Name": thread.name, **unknown} for thread in threading.enumerate())
        return
    for folder in Path(f"/proc/{process_id}/task").glob("*"):
        with contextlib.suppress(OSError, ValueError, IndexError):  # It has ended meanwhile.
            head, _, rest = (folder / "stat").read_text(errors="replace").rpartition(") ")
            fields = rest.split()  # 0: state, 11: user time, 12: system time
            yield {
                "Id": int(folder.name),
                "Name": head.partition("(")[2],
                "State": _THREAD_STATES.get(fields[0], fields[0]),
                "CpuSeconds": (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"),
                "WaitsIn": _read_report(folder / "wchan").removeprefix("0") or None,
            }


def lower_thread_priority(nice: int) -> None:
    """Make the calling thread nicer than its process. Elsewhere than on Linux, its id would name some other process."""
    if IS_LINUX:
        serving = os.getpriority(os.PRIO_PROCESS, os.getpid())
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), serving + nice)


def volunteer_for_oom_kill() -> None:
    """Ask a kernel that is out of memory to end this process first, where it can be asked."""
    if IS_LINUX:
        with contextlib.suppress(OSError):
            Path("/proc/self/oom_score_adj").write_text("1000")


def keep_memory_from_core_dumps() -> None:
    """Make sure that no core dump of this process or its children holds their memory."""
    if IS_LINUX:
        with contextlib.suppress(OSError):
            Path("/proc/self/coredump_filter").write_text("0")
    else:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


# ---------------------------------------------------------------- the machine
# `root` is the folder that contains `proc` and `sys`.

_TIME_ERROR = 5  # what adjtimex returns for a clock that is not synchronized
_TIMEX = struct.Struct("@Illl512x")  # modes, offset, freq, maxerror, and room for the rest


def boot_id() -> str:
    """Return the id of the present boot, or "" if the system has none."""
    if not IS_MACOS:
        return _read_report(Path("/proc/sys/kernel/random/boot_id")).strip()
    import ctypes

    identity = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(identity))
    _libc().sysctlbyname(b"kern.bootsessionuuid", identity, ctypes.byref(size), None, ctypes.c_size_t(0))
    return identity.value.decode()


def suspended_ms() -> float:
    """Return how long the machine has slept without CLOCK_MONOTONIC counting it. On macOS, that clock does count it."""
    if not IS_LINUX:
        return 0.0
    return (time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC)) * 1_000.0


def clock_error_ms() -> float | None:
    """Return the kernel's bound on the error of the clock, or None if it is not synchronized, or that is unknown."""
    import ctypes

    state = ctypes.create_string_buffer(_TIMEX.size)  # With no modes, the call only reads.
    if not IS_LINUX or _libc().adjtimex(state) in (-1, _TIME_ERROR):
        return None
    return float(_TIMEX.unpack(state.raw)[3] / 1_000)


def machine_memory() -> tuple[int, int] | None:
    """Return the machine's available and total memory in bytes, or None if the system does not report them."""
    import psutil

    with contextlib.suppress(OSError):
        memory = psutil.virtual_memory()
        return memory.available, memory.total
    return None


def memory_limits(root: Path) -> Iterator[int]:
    """Yield the memory of the machine, and the limits of this process's control groups, in bytes."""
    yield os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    for group in _groups(root, "memory"):
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            if (limit := _read_report(group / name).strip()).isdecimal():
                yield int(limit)


def processor_limits(root: Path) -> Iterator[int]:
    """Yield the number of processors that this process may run on, and the CPU quotas of its control groups."""
    yield len(os.sched_getaffinity(0)) if IS_LINUX else os.cpu_count() or 1
    for group in _groups(root, "cpu"):
        quota = _read_report(group / "cpu.max")
        quota = quota or f"{_read_report(group / 'cpu.cfs_quota_us')} {_read_report(group / 'cpu.cfs_period_us')}"
        with contextlib.suppress(ValueError, ZeroDivisionError):  # "max", or no such file
            time_us, period_us = map(int, quota.split())
            if time_us > 0:
                yield math.ceil(time_us / period_us)


def _groups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of the process's control group and its ancestors. A container may see its own as the top."""
    for line in _read_report(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            # Version 2 of cgroups lists no controllers, and has no subfolder for each.
            top = root / "sys/fs/cgroup" / (controller if controllers else "")
            group = Path(path.lstrip("/"))
            yield from (top / folder for folder in (group, *group.parents))


def stolen_seconds() -> tuple[float, float] | None:
    """Return the CPU time that the host gave to other machines and all CPU time, or None if they are unknown."""
    import psutil

    with contextlib.suppress(OSError, AttributeError):  # Only Linux reports it.
        times = psutil.cpu_times()
        return times.steal, sum(times) - times.guest - times.guest_nice  # These two are also part of others.
    return None


def device_writes(directory: Path, root: Path) -> tuple[str, float, int] | None:
    """Return the name of a directory's device, the seconds of all its writes and their number, or None."""
    with contextlib.suppress(OSError, ValueError, IndexError):
        number = directory.stat().st_dev
        device = root / f"sys/dev/block/{os.major(number)}:{os.minor(number)}"
        words = _read_report(device / "stat").split()
        return device.resolve().name, int(words[7]) / 1_000, int(words[4])
    return None


def stalled_ms(root: Path) -> float | None:
    """Return for how long all work of the container, or else of the machine, has waited for disks, or None."""
    for file in ("sys/fs/cgroup/io.pressure", "proc/pressure/io"):
        with contextlib.suppress(ValueError, IndexError):
            return int(_read_report(root / file).split()[9].removeprefix("total=")) / 1_000
    return None
