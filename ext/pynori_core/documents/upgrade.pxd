"""Brings the tables of an earlier format to the present one. No other part of the engine tells those formats apart.

`pynori/documents/TABLES.md` lists the formats. The rows of all of them are read as they are. Only the state of the
database and the keys of some ids have to change, and one transaction does both.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t

from pynori_core.base cimport ErrorDetail
from pynori_core.storage cimport Env

# Give opened tables the present format, unless they have it. In a read-only environment, only check that they can be
# read as they are.
cdef int upgrade_tables(Env* env, DocumentTables* tables, ErrorDetail* error) noexcept nogil
# Give a state that state_read has returned the present format.
cdef void upgrade_state(DatabaseState* state) noexcept nogil

# The next two are for the tools that look at files without upgrading them.
# As identifier_key, by the rule of the format in which the tables are.
cdef size_t tables_key(const DocumentTables* tables, const uint8_t* id, size_t size, uint8_t* key) noexcept nogil
# Whether two keys of identifier_key are one by the old rule: versions in conflict may differ in this letter.
cdef bint old_keys_equal(const uint8_t* left, size_t left_size, const uint8_t* right, size_t right_size) noexcept nogil
