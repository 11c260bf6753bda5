"""pynori_stores.h. Its handles are the engine's own structs, so the table is filled through casts."""

from libc.stddef cimport size_t
from libc.stdint cimport uint32_t, uint64_t


cdef extern from "pynori.h" nogil:
    ctypedef struct pynori_stores_options:
        size_t size
        uint32_t flags
        const char* allow_filesystem
        uint64_t memory_bytes
        uint64_t flush_bytes
        uint64_t runs_throttle
        uint64_t runs_stall
        uint64_t compaction_threads
        uint64_t compaction_bytes_per_s
        uint64_t garbage_percent

    ctypedef struct pynori_item:
        const void* key
        size_t key_size
        const void* value
        size_t value_size
        uint64_t expires
        void* memory
        size_t memory_size

    ctypedef struct pynori_stores_counters:
        size_t size
        uint64_t memory_bytes
        uint64_t runs
        uint64_t run_bytes
        uint64_t journal_bytes
        uint64_t debt_bytes
        uint64_t jobs
        uint64_t pressure

    ctypedef struct pynori_stores_api:
        void* open
        void* close
        void* counters
        void* changes_begin
        void* put
        void* remove
        void* remove_range
        void* set_clock
        void* drop
        void* changes_clear
        void* changes_end
        void* write
        void* sync
        void* flush
        void* view_begin
        void* view_end
        void* get
        void* scan_begin
        void* scan_next
        void* export_begin
        void* export_next
        void* cursor_end
        void* item_release
        void* ingest_begin
        void* ingest_add
        void* ingest_finish
        void* ingest_end
