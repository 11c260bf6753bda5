"""Merge a batch into the trees of an index: find what the documents had, write what changed, in the order of the keys.

A document keeps the ids of its entries. Its old records say which terms it has; only those that come or go, and in text
fields whose tokens changed, touch a posting. Changes are grouped by term and sorted, so that a flush walks the terms
once from left to right.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    CHANGED_IDS_MAX = 256

cdef struct FlushCounts:               # added to
    uint64_t entries                   # that the documents of the batch have now
    uint64_t deleted                   # documents that had entries and have none now
    uint64_t changed                   # entries that were written or deleted
    uint64_t changed_ids[256]          # all of them, unless they are more than CHANGED_IDS_MAX

# Empties the batch. Any code but OK is in txn.error, and the transaction can only be aborted.
cdef int batch_flush(IndexBatch* batch, IndexTrees* trees, FlushCounts* counts) noexcept nogil
