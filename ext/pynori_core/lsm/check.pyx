"""Verifies all run files against the invariants L2 to L5 of FORMAT.md, bypassing the block cache."""

from libc.stdint cimport uint32_t, uint64_t

from pynori_core.base cimport E_CORRUPT, OK, ErrorDetail, error_clear, error_set
from pynori_core.storage cimport disk_error


cdef const char* check_block(const RunFile* file, uint32_t number, const Block* block, FileRecord* sums) noexcept nogil:
    """Add the block's counts to `sums`. Return a format string that describes its first defect, or NULL."""
    cdef Key low = index_key(file.index, number)
    cdef uint32_t i
    cdef Entry entry
    for i in range(block.count):
        entry_read(block_entry(block, i), &entry)
        if key_compare(low, entry.key) >= (i == 0) or entry.kind == ENTRY_RANGE:
            return b"L3 violated: %s: the block at offset %llu has a key out of order, or a range"
        if not filter_passes(file, key_hash(entry.key)):
            return b"L4 violated: %s: the block at offset %llu has a key that the filter lacks"
        if (number == 0 and i == 0 and key_compare(entry.key, file.first)) \
                or (number + 1 == file.record.blocks and i + 1 == block.count and key_compare(entry.key, file.last)):
            return b"L5 violated: %s: the block at offset %llu does not have the key that the manifest names"
        low = entry.key
        sums.entries += 1
        sums.deletions += entry.kind == ENTRY_DELETE
        sums.plain_bytes += entry.whole.size
    if number + 1 < file.record.blocks and key_compare(low, index_key(file.index, number + 1)) >= 0:
        return b"L3 violated: %s: the block at offset %llu has a key that belongs to the next one"
    return NULL


cdef int check_unreadable(const ErrorDetail* cause, ErrorDetail* finding) noexcept nogil:
    error_set(finding, cause.code, "L2 violated: %.220s", cause.text)
    return cause.code


cdef int check_file(Lsm* lsm, RunFile* file, ErrorDetail* finding) noexcept nogil:
    """Check one file, and leave its first defect, if any, in `finding`."""
    cdef FileRecord sums
    cdef ErrorDetail cause
    cdef Block* block = NULL
    cdef const char* wrong
    cdef uint64_t size_bytes = 0
    cdef uint32_t number
    cdef int result
    error_clear(&cause)
    if file_prepare(lsm, file, 0, &cause) != OK:
        return check_unreadable(&cause, finding)
    result = lsm.env.disk.size(file.index.handle, &size_bytes)
    if result != 0:
        return disk_error(finding, result, b"measure", file.index.handle.name, 0)
    sums.entries = sums.deletions = sums.plain_bytes = 0
    for number in range(file.record.blocks):
        if number % READ_AHEAD_BLOCKS == 0:
            file_read_ahead(file, number, 2 * READ_AHEAD_BLOCKS)
        if block_load(lsm, file, number, READ_UNCACHED, &block, &cause) != OK:
            return check_unreadable(&cause, finding)
        wrong = check_block(file, number, block, &sums)
        block_release(block)
        if wrong != NULL:
            error_set(finding, E_CORRUPT, wrong, file.index.handle.name, <unsigned long long>file.index.offsets[number])
            return E_CORRUPT
    if sums.entries != file.record.entries or sums.deletions != file.record.deletions \
            or sums.plain_bytes != file.record.plain_bytes or size_bytes != file.record.size_bytes:
        error_set(finding, E_CORRUPT, "L5 violated: %s: its size or its counts differ from the manifest",
                  file.index.handle.name)
    return finding.code


cdef list check_files(Lsm* lsm):
    cdef LsmSnapshot snapshot
    cdef ErrorDetail finding
    cdef size_t i, j
    cdef list findings = []
    snapshot_take(lsm, NULL, &snapshot)
    try:
        for i in range(snapshot.view.count):
            for j in range(snapshot.view.runs[i].count):
                with nogil:
                    error_clear(&finding)
                    check_file(lsm, snapshot.view.runs[i].files[j], &finding)
                if finding.code != OK:
                    findings.append(finding.text.decode("utf-8", "replace"))
    finally:
        view_release(lsm, snapshot.view)
    return findings
