"""Defines IndexStore, which opens the storage environment of one index and hands out its snapshots and writers.

The store also owns the cache of columns (columns.pyx) that all its snapshots share.
"""

cimport cython
from libc.stdint cimport uint64_t

from pynori_core.base cimport OK
from pynori_core.storage cimport Environment, WriteTxn

__all__ = ["Fed", "IndexField", "IndexSnapshot", "IndexStore", "IndexWriter"]


@cython.final
cdef class IndexStore:
    """One index on disk, or in memory. Any number of snapshots, one writer at a time."""

    def __cinit__(self):
        self.columns = ColumnCache.__new__(ColumnCache)

    @staticmethod
    def create(directory, *, uint64_t scratch_bytes_max=0, uint64_t checkpoint_bytes=0, key=None):
        """Create an empty index in a directory, or in memory if `directory` is None."""
        cdef IndexStore store = IndexStore.__new__(IndexStore)
        cdef WriteTxn txn
        cdef IndexTrees trees
        cdef int code
        store.env = Environment.create(directory, scratch_bytes_max=scratch_bytes_max,
                                       checkpoint_bytes=checkpoint_bytes, key=key, settles_later=True)
        store.env.env.journal.allocates_only = True
        txn = store.env.write()
        code = trees_create(&txn.memory, &trees)
        trees_release(&trees)
        if code != OK:
            raise_txn(&txn.memory, code, "")
        txn.commit()
        store.env.settle()
        return store

    @staticmethod
    def open(directory not None, *, bint read_only=False, uint64_t scratch_bytes_max=0, uint64_t checkpoint_bytes=0,
             key=None):
        """Raises CorruptError when the files are damaged, or hold something else than an index."""
        cdef IndexStore store = IndexStore.__new__(IndexStore)
        store.env = Environment.open(directory, read_only=read_only, scratch_bytes_max=scratch_bytes_max,
                                     checkpoint_bytes=checkpoint_bytes, key=key)
        store.env.env.journal.allocates_only = True
        try:
            store.read().close()
        except BaseException:
            store.env.close()
            raise
        return store

    def close(self):
        """Close the index. Raises Busy while a snapshot or a writer is open."""
        self.env.close()
        self.columns.clear()

    def __enter__(self):
        return self

    def __exit__(self, kind, value, traceback):
        self.close()

    @property
    def closed(self):
        return self.env.env == NULL

    @property
    def directory(self):
        return self.env.directory

    @property
    def id(self):
        return self.env.id

    def read(self):
        """The index as of the last commit."""
        return snapshot_open(self.env.read(), self.columns)

    def write(self):
        """Begin a write transaction, after waiting for the previous writer to finish."""
        return writer_open(self.env.write(), self.columns)

    def try_write(self):
        """Begin a write transaction, or return None if that or its `publish` would have to wait."""
        cdef WriteTxn txn = self.env.try_write()
        return None if txn is None else writer_open(txn, self.columns)

    def make_durable(self):
        """Make all published commits durable."""
        self.env.make_durable()

    def checkpoint(self):
        self.env.checkpoint()

    def statistics(self):
        """Of the environment; see Environment.statistics."""
        return self.env.statistics()
