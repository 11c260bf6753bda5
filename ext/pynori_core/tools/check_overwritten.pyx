"""Decides whether files that were overwritten while they were open may be used again.

The engine leaves a marker in such a folder (`storage/overwrites.pyx`). A copy that was completed has left one
consistent state, which is what the operator wanted. One that was interrupted may have left a *mixture* of old and new
pages, each with a valid checksum. So the marker is removed only if no program is still writing the data file, and the
full check finds nothing.
"""

import os

from libc.stdint cimport uint64_t

from pynori_core.base cimport raise_error
from pynori_core.storage cimport (
    PAGE_HEADER_A, PAGE_HEADER_B, PAGE_SHIFT, SECTOR_SIZE, DiskHandle, Environment, FileHeader, PageHeader, Transaction,
    page_traits, txn_page,
)
from pynori_core.base import Busy, CorruptError
from pynori_core.storage import OVERWRITTEN_MARKER

cdef extern from "pynori_system.h":
    bint has_writer "pyn_has_writer"(int descriptor) noexcept nogil


def accept_overwritten(directory, key=None):
    """Remove the marker from a folder whose files are consistent. Otherwise raise CorruptError, and change nothing.

    Raises Busy while the environment is open, or another program is writing its data file.
    """
    folder = os.fsdecode(directory)
    if is_open_for_writing(os.path.join(folder, "data.pynori")):
        raise Busy(f"the files in {folder} were overwritten while they were open, and a program still has data.pynori "
                   "open for writing. Wait until it has finished.")
    findings = check(folder, key) or check_contents(folder, key)
    if findings:
        raise CorruptError(
            f"the files in {folder} were overwritten while they were open, and are now a mixture of old and new: "
            f"{findings[0]}. Replace the whole folder with a complete copy, restore a backup, or run `pynori salvage`."
        )
    try:
        os.unlink(os.path.join(folder, OVERWRITTEN_MARKER))
    except FileNotFoundError:
        pass                       # another opener has come to the same result


cdef bint is_open_for_writing(str path) except -1:
    """Whether any process has the file open for writing. False if unknown."""
    try:
        with open(path, "rb") as file:
            return has_writer(file.fileno())
    except OSError:
        return False


cdef list check_contents(str folder, object key):
    """Return the findings about the index or the documents in an environment whose trees are sound."""
    with Environment.open(folder, read_only=True, key=key) as env, env.read() as txn:
        return check_index(txn) if is_index(txn) else check_documents(txn)


cdef list check_one_state(DiskHandle disk, Environment env):
    """Return the signs of a mixture that the other checks pass over, in an environment whose trees are sound.

    A copy runs from the start of the file. It has either stopped between the two headers, or left newer pages after it.
    """
    cdef uint64_t first = checkpoint_of_header(disk, PAGE_HEADER_A)
    cdef uint64_t second = checkpoint_of_header(disk, PAGE_HEADER_B)
    if first != second:
        return [f"I5 violated: the two headers are those of transactions {first} and {second}"]
    with env.read() as txn:
        _, owned = check_transaction(txn, env.statistics()["file_pages"])
        return check_no_later_page(txn, owned)


cdef uint64_t checkpoint_of_header(DiskHandle disk, uint64_t page) except? 0:
    cdef bytes content = disk.read("data.pynori", page << PAGE_SHIFT, SECTOR_SIZE)
    return (<const FileHeader*><const char*>content).checkpoint_txn


cdef list check_no_later_page(Transaction owner, bytearray owned):
    """Return a finding for the first page of a tree that was written after the last transaction."""
    cdef const PageHeader* header
    cdef Py_ssize_t page = owned.find(1)
    while page >= 0:
        header = <const PageHeader*>txn_page(owner.txn, page)
        if header == NULL:
            raise_error(&owner.txn.error)
        if header.txn_id > owner.txn.id:
            return [f"I5 violated: page {page} is of transaction {header.txn_id}, but the last one is {owner.txn.id}"]
        page = owned.find(1, page + (header.run_pages if page_traits(header.type).run else 1))
    return []
