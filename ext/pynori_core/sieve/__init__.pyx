"""Scans a collection for the documents that a temporary index needs in order to run one query.

It turns values into terms, and conditions into intervals of terms, with the functions of the index itself.

**Invariant:** a document that is left out either does not match, or certainly matches and comes after the page. The
latter are counted. A range of times finds strings only if its field has no time anywhere. So for each kind of term in
such a field, some document is kept.

The parts of this extension module are listed from the bottom up: a part uses only those that come before it.
"""

include "conditions.pyx"
include "field_tests.pyx"
include "readers.pyx"
include "sieves.pyx"
