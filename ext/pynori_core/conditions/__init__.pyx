"""The evaluator of the Python API's field expressions, which queries, edits and the guards of transactions share.

**Invariant:** an evaluation has the result that Python has for the document's object, or it is *undecided*. The client
then evaluates that document itself. `pynori/documents/edits.py` describes the trees.

The parts of this extension module are listed from the bottom up: a part uses only those that come before it.
"""

include "timestamps.pyx"
include "evaluation.pyx"
include "types.pyx"
include "filters.pyx"
