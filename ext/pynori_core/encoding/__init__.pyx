"""Documents as bytes: read in place, checked, built, and JSON in and out.

One extension module, its parts from the bottom up: a part uses those above it in this list.

The binary format of a document is called *blittable*. It can be read in place, without parsing. ext/FORMAT.md describes
it under "Blittable documents".
"""

include "blittable.pyx"
include "validate.pyx"
include "schema.pyx"
include "builder.pyx"
include "due_dates.pyx"
include "doubles.pyx"
include "json.pyx"
include "json_scan.pyx"
include "lenient.pyx"
include "framing.pyx"
include "document.pyx"
