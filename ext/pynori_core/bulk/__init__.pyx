"""Many documents in one call, without the GIL: commands from JSON, scans to JSON, and simple scripts.

These are fast paths that avoid making a Python object for each document. Most of them handle only the common case,
and leave anything else to the *general path* in Python, which also words the errors. A *simple script* is JavaScript
from a subset that the script_*.pyx files can run without the script engine.

The files below are compiled as one extension module. Each uses only those that are included before it.
"""

include "commands.pyx"
include "answers.pyx"
include "scans.pyx"
include "changes.pyx"
include "script_values.pyx"
include "script_sources.pyx"
include "script_arrays.pyx"
include "script_steps.pyx"
include "script_loads.pyx"
include "patches.pyx"
include "counters.pyx"
include "attachments.pyx"
include "series_statistics.pyx"
include "revisions.pyx"
include "saves.pyx"
include "fetching.pyx"
include "large_objects.pyx"
include "dumped_documents.pyx"
include "dumped_series.pyx"
include "subscriptions.pyx"
