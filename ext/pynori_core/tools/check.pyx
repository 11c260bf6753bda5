"""Checks the files of one storage environment: headers, journals, pages, free space and, by check_trees.pyx, trees.

The environment is opened read-only. Journals are replayed in memory, and nothing is written. The result is a list of
*findings*. Each is a line of text that names the violated invariant of FORMAT.md, such as I4 or T9, and its location.
"""

import importlib
import os

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport error_clear, hash64
from pynori_core.storage cimport (
    BITMAP_PAGES, FEATURE_STORES, MAGIC_FILE, PAGE_BITMAP_FIRST, PAGE_CATALOG, PAGE_HEADER_A, PAGE_HEADER_B, PAGE_SHIFT,
    SECTOR_SIZE, SEAL_BLOCK_PAGES, DiskHandle, Environment, FileHeader, Transaction, bitmap_page, bitmap_test,
    pager_seals_whole, txn_page,
)
from pynori_core.base import CorruptError
from pynori_core.storage import OVERWRITTEN_MARKER


def check(directory, key=None):
    """Findings of one environment that nobody has open, as texts; an empty list when all is well.

    directory: a path, or a DiskHandle.
    Raises: Busy when it is open; NotFound, DiskError, VersionError, WrongKey when its files cannot be read.
    """
    disk = directory if isinstance(directory, DiskHandle) else DiskHandle(os.fspath(directory))
    findings = check_headers(disk)
    try:
        env = Environment.open(disk, read_only=True, key=key)
    except CorruptError as error:
        return [*findings, f"I7 violated: {error}" if "journal" in str(error) else f"I4 violated: {error}"]
    with env:
        findings += check_seals(env) + check_environment(env)
        if has_stores(env):
            findings += importlib.import_module("pynori_core.lsm").check(env)
        if not findings and OVERWRITTEN_MARKER in disk.names():
            findings = check_one_state(disk, env)
    return findings[:FINDINGS_MAX]


cdef bint has_stores(Environment owner):
    return owner.env.header.features_incompatible & FEATURE_STORES


def check_environment(env):
    """Findings about the pages, free space and trees of an open environment, as of its last transaction."""
    with env.read() as txn:
        file_pages = env.statistics()["file_pages"]
        findings, owned = check_transaction(txn, file_pages)
        # Free space can be judged only when the trees could be walked to their ends.
        check_free_space(txn, owned, file_pages, findings, not findings)
    return findings[:FINDINGS_MAX]


def check_headers(DiskHandle disk not None):
    """Findings about the two copies of the file header (I4)."""
    cdef const FileHeader* header
    cdef bytes content
    findings = []
    for name, page in (("A", PAGE_HEADER_A), ("B", PAGE_HEADER_B)):
        content = disk.read("data.pynori", <uint64_t>page << PAGE_SHIFT, SECTOR_SIZE)
        header = <const FileHeader*><const char*>content
        if header.magic != MAGIC_FILE:
            findings.append(f"I4: header copy {name} (page {page}) has no magic number")
        elif header.hash != hash64(header, sizeof(FileHeader) - 8, 0):
            findings.append(f"I4: header copy {name} (page {page}) has a wrong checksum")
        elif any(content[sizeof(FileHeader):]):
            findings.append(f"I4: header copy {name} (page {page}) is followed by bytes that are not zero")
    return findings


cdef list check_seals(Environment owner):
    """Check the blocks of seals (E2), unless a recovery is pending, since that rewrites a copy torn by a crash."""
    cdef uint64_t block
    if owner.env.published_txn != owner.env.checkpoint_txn:
        return []
    return [f"E2 violated: seals.pynori: a copy of block {block} has a wrong checksum"
            for block in range(owner.env.published_file_pages // SEAL_BLOCK_PAGES + 1)
            if not pager_seals_whole(&owner.env.pager, block)]


cdef int check_free_space(Transaction owner, bytearray owned, uint64_t file_pages, list findings,
                          bint trees_whole) except -1:
    """Check T9 and I2: the bitmaps mark a page as used exactly if a tree or a fixed structure owns it."""
    cdef const uint8_t* bitmap
    cdef uint64_t index, page, end
    cdef bint used
    for page in (PAGE_HEADER_A, PAGE_CATALOG, PAGE_BITMAP_FIRST, PAGE_HEADER_B):
        owned[page] = 1
    for index in range((file_pages + BITMAP_PAGES - 1) // BITMAP_PAGES):
        owned[bitmap_page(index)] = 1
        bitmap = txn_page(owner.txn, bitmap_page(index))
        if bitmap == NULL:
            findings.append("I1 violated: " + owner.txn.error.text.decode("utf-8", "replace"))
            error_clear(&owner.txn.error)
            continue
        end = min(BITMAP_PAGES, file_pages - index * BITMAP_PAGES)
        for page in range(end):
            used = bitmap_test(bitmap, <uint32_t>page)
            if used == (owned[index * BITMAP_PAGES + page] != 0):
                continue
            if used and not trees_whole:
                continue           # it may belong to what could not be walked
            findings.append(f"T9 violated: page {index * BITMAP_PAGES + page} is marked as "
                            + ("used, but is not in use" if used else "free, but is in use"))
            if len(findings) >= FINDINGS_MAX:
                return 0
    return 0
