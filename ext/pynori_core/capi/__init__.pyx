"""The functions behind pynori.h, and the capsule that hands them out. Nothing here but the capsule touches Python.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

from cpython.pycapsule cimport PyCapsule_New

include "documents.pyx"
include "stores.pyx"

table.stores = &stores_table

# Lives as long as the process: the module is never unloaded.
C_API = PyCapsule_New(&table, b"pynori_core._C_API", NULL)
