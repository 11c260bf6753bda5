"""An environment: disk, pages, journal, transactions, checkpoints and recovery.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "page_types.pyx"
include "disk.pyx"
include "spill.pyx"
include "scratch.pyx"
include "record.pyx"
include "budget.pyx"
include "pace.pyx"
include "journal.pyx"
include "pager.pyx"
include "checkpoint.pyx"
include "freespace.pyx"
include "recovery.pyx"
include "txn.pyx"
include "env.pyx"
include "quiet.pyx"
include "environment.pyx"
include "fault_disk.pyx"
include "sim_disk.pyx"
