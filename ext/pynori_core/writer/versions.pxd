"""Versions of a document that other instances made, and what becomes of several: the rules by which all converge.

An instance keeps those versions of an id that no other version has seen, as their change vectors tell. A version that
arrives is ignored when one that is here has seen it, or one that was here until it was deleted and dropped. Else the
versions that it has seen go. If others are left beside it, a rule settles them where one applies; without a rule the id
is in conflict:

- of two versions with equal vectors the greater one stays (`version_order`);
- what an index has written here stays, since each instance has its own;
- a version that has changed only extensions counts as the one that wrote its content (`content_versions.pyx`), here and
  in the rules below: it gives way to any version that has seen that one;
- a deletion by expiration gives way to any other write, which may have renewed the document;
- a tombstone gives way to a version whose author has received and purged it (`follows_tombstone`);
- of one that a cluster-wide transaction wrote with precedence and another one, that stays which has seen more of those
  transactions, group by group. If each is ahead in some group, the later one stays if it has precedence. An ordinary
  write with a later timestamp never loses, and a deletion wins over a document only by a higher number of the same
  group, or with precedence and a later timestamp;
- of two documents that count how many numbers were given ("Raven/Hilo/"), the one that counts higher stays;
- of two deletions, and of two documents with the same content, the greater one stays.

What a rule makes of two versions has seen what both have, and counts nothing of its own: whoever makes it of the same
versions makes the same, whatever came first. Nothing is changed before all is decided.
"""

from pynori_core.base cimport Output
from pynori_core.documents cimport Command, CommandFailure, VectorEntry

cdef int version_apply(Writer* writer, const Command* command, Output* results, CommandFailure* failure) noexcept nogil
cdef int version_resolve(Writer* writer, const Command* command, Output* results,
                         CommandFailure* failure) noexcept nogil
cdef int known_merge(Writer* writer, const Command* command, Output* results, CommandFailure* failure) noexcept nogil
# OK when a version that is here is equal to these entries or newer, else E_NOT_FOUND.
cdef int subject_has_seen(Writer* writer, Subject* subject, const VectorEntry* entries, int count) noexcept nogil
