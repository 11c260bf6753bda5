"""Many documents in one call, without the GIL: commands from JSON, scans to JSON, and simple scripts.

One extension module, its parts from the bottom up: a part uses those above it in this list.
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
include "revisions.pyx"
include "saves.pyx"
include "fetching.pyx"
include "large_objects.pyx"
include "dumped_documents.pyx"
include "dumped_series.pyx"
include "subscriptions.pyx"
