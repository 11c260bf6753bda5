"""A file system that ignores case and Unicode normalization but keeps the spelling, as APFS does by default.

`python -m tests.folding_file_system STORAGE MOUNT` serves it through FUSE until it is terminated.
"""

import contextlib
import errno
import os
import shutil
import subprocess
import sys
import unicodedata

from tests.robustness.faults.tools import missing
from tests.servers import ROOT
from tests.waiting import wait_until


def fold(name):
    return unicodedata.normalize("NFD", unicodedata.normalize("NFD", name).casefold())


def passed_on(function):
    """Make an operation that calls a function with the stored form of its path."""
    return lambda self, path, *arguments: function(self.stored(path), *arguments)


class FoldingFileSystem:
    use_ns = True
    chmod = passed_on(os.chmod)
    mkdir = passed_on(os.mkdir)
    readlink = passed_on(os.readlink)
    rmdir = passed_on(os.rmdir)
    unlink = passed_on(os.unlink)

    def __init__(self, storage):
        self._storage = storage

    def stored(self, path):
        stored = self._storage
        for part in filter(None, path.split("/")):
            spellings = (entry for entry in os.listdir(stored) if fold(entry) == fold(part))
            stored = os.path.join(stored, next(spellings, part))
        return stored

    def init_with_config(self, connection, config):
        config.use_ino = 1
        # The kernel does not know that one name changes with another.
        config.entry_timeout = 0
        config.attr_timeout = 0

    def getattr(self, path, descriptor=None):
        status = os.lstat(self.stored(path))
        fields = {name: getattr(status, name) for name in ("st_mode", "st_ino", "st_nlink", "st_uid", "st_size")}
        return {**fields, "st_mtime": status.st_mtime_ns, "st_ctime": status.st_ctime_ns}

    def statfs(self, path):
        status = os.statvfs(self._storage)
        return {name: getattr(status, name) for name in ("f_bsize", "f_frsize", "f_blocks", "f_bfree", "f_bavail")}

    def readdir(self, path, descriptor):
        return [(entry.name, {"st_ino": entry.inode()}, 0) for entry in os.scandir(self.stored(path))]

    def rename(self, old, new):
        os.rename(self.stored(old), self.stored(new))

    def symlink(self, path, target):
        os.symlink(target, self.stored(path))

    def link(self, path, target):
        os.link(self.stored(target), self.stored(path))

    def mknod(self, path, mode, device):
        os.mknod(self.stored(path), mode, device)

    def utimens(self, path, times=None):
        os.utime(self.stored(path))

    def truncate(self, path, size, descriptor=None):
        os.truncate(self.stored(path), size)

    def open(self, path, flags):
        return os.open(self.stored(path), flags & (os.O_ACCMODE | os.O_TRUNC))

    def read(self, path, size, offset, descriptor):
        return os.pread(descriptor, size, offset)

    def write(self, path, data, offset, descriptor):
        return os.pwrite(descriptor, data, offset)

    def release(self, path, descriptor):
        os.close(descriptor)


@contextlib.contextmanager
def mounted(storage, mount):
    """Show the folder `storage` at `mount` during the block."""
    if not os.access("/dev/fuse", os.W_OK) or shutil.which("fusermount3") is None:
        missing("FUSE")
    storage.mkdir(exist_ok=True)
    mount.mkdir(exist_ok=True)
    with subprocess.Popen([sys.executable, "-m", __name__, storage, mount], cwd=ROOT) as process:
        try:
            wait_until(lambda: mount.is_mount() or process.poll() is not None)
            assert mount.is_mount()
            yield mount
        finally:
            subprocess.run(["fusermount3", "-u", "-z", mount])
            process.kill()


if __name__ == "__main__":
    os.environ["FUSE_LIBRARY_NAME"] = "fuse3"
    import mfusepy

    class Driver(mfusepy.FUSE):
        def rename_fuse_3(self, old, new, flags):
            """Refuse an exchange, which the library would take for a plain rename."""
            return -errno.EINVAL if flags else super().rename_fuse_3(old, new, flags)

    Driver(FoldingFileSystem(sys.argv[1]), sys.argv[2], foreground=True, nothreads=True)
