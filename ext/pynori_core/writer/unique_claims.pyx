"""Applies unique rules in a shard, whose writer sees only some of the documents.

**Invariant:** a batch takes a unique value only with a *claim* on it, which its coordinator has locked in all shards.
Any other batch that takes one is refused with the claims that it needs. pynori/sharding/strong/DESIGN.md has the
protocol.

A batch has its claims in the command that releases its lock. They are two sorted lists in the form of a lock: those
for this shard's part, and those for the parts of other shards, whose values no document here may have.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_BUSY, E_NOT_FOUND, OK, Output, error_set, output_append, output_clear, output_init, output_release, store32_be,
)
from pynori_core.documents cimport ID_KEY_SIZE_MAX, Command, CommandFailure, Item, Text, command_decode
from pynori_core.encoding cimport BlittableValue, blittable_count, blittable_get
from pynori_core.values cimport IndexRecord, collection_key_read, output_text, record_read

cdef enum:                             # ErrorDetail.offset of an E_BUSY
    REFUSAL_UNCLAIMED = 20
    REFUSAL_UNKNOWN_RULE = 21

# Followed by the key of the collection, the key of the value in the rule's index without the number of that, and the
# value. Equal values have equal claims.
cdef packed struct ClaimHeader:
    uint64_t rule_id
    uint16_t collection_key_size
    uint16_t key_size
    uint32_t value_size

cdef struct ClaimCheck:                # of one batch
    ShardLock claims
    bint has_claims
    Output missing                     # claims

# In place of claims: the batch is committed, after a trial under its locks, and no rule may refuse it any more.
COMMITTED = b"\0"


cdef Span claims_of(const uint8_t* commands, size_t size) noexcept nogil:
    cdef Command command
    cdef NoteOrder order
    if not releases_lock(commands, size):
        return Span(NULL, 0)
    command_decode(commands, &command)
    note_order_decode(&command, &order)
    return order.body


cdef int rules_check(Writer* writer, Span claims, Output* results, CommandFailure* failure) noexcept nogil:
    """Examine the suspects and the claims of a batch, and forget the suspects."""
    cdef ClaimCheck check
    check.has_claims = lock_decode(claims, &check.claims)
    output_init(&check.missing, 0)
    cdef int code = OK if writer.unique.is_committed else suspects_check(writer, &check, results, failure)
    if code == OK and check.has_claims:
        code = foreign_claims_check(writer, &check, results, failure)
    code = code or check.missing.failure
    if code == OK and check.missing.size:
        code = refuse_unclaimed(&check.missing, results, failure)
    output_release(&check.missing)
    output_clear(&writer.unique.suspects)
    return code


cdef int suspects_check(Writer* writer, ClaimCheck* check, Output* results, CommandFailure* failure) noexcept nogil:
    cdef Output* suspects = &writer.unique.suspects
    cdef const Suspect* suspect
    cdef BlittableValue rules, rule
    cdef size_t offset = 0
    cdef int code = OK
    while code == OK and offset < suspects.size:
        suspect = <const Suspect*>(suspects.data + offset)
        offset += sizeof(Suspect) + suspect.key_size
        failure.command = suspect.command_index
        code = unique_rules_of(writer, suspect.collection, &rules)
        if code == OK:
            rule = element_of(&rules, suspect.rule_index)
            if is_sharded(&rule):
                code = own_claim_check(writer, check, suspect, &rule, results, failure)
            else:
                code = suspect_check(writer, suspect, &rule, results, failure)
    return code


cdef int own_claim_check(Writer* writer, ClaimCheck* check, const Suspect* suspect, const BlittableValue* rule,
                         Output* results, CommandFailure* failure) noexcept nogil:
    """List the claim that a suspect lacks. If it has that, look for an owner in this shard."""
    cdef uint8_t collection_key[ID_KEY_SIZE_MAX]
    cdef size_t collection_key_size = 0
    cdef size_t start = check.missing.size
    cdef Owners owners
    cdef Item item
    cdef Text key
    cdef int code = suspect_read(writer, suspect, rule, &item, results, failure)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    if is_suspended(rule):
        return refuse_suspended(rule, failure)
    code = collection_key_read(&writer.tables, suspect.collection, collection_key, &collection_key_size)
    code = code or value_key_read(writer, rule, suspect.collection, Text(item.body, item.body_size), &key)
    if code != OK:
        return broken(writer, b"a unique rule without an index") if code == E_NOT_FOUND else code
    claim_append(&check.missing, rule, Text(&collection_key[0], collection_key_size), key, &writer.unique.value)
    cdef Span claim = Span(check.missing.data + start, check.missing.size - start)
    if check.missing.failure != OK or not (check.has_claims and lock_lists(&check.claims, LOCK_KEYS, claim, False)):
        return check.missing.failure
    check.missing.size = start
    code = owners_seek(writer, rule, key, item.etag, &owners)
    if code != OK or owners.live_count == 0:
        return code
    cdef BlittableValue taker = root_of(item.body, item.body_size)
    return unique_refuse(rule, &taker, &owners, results, failure)


cdef void claim_append(Output* output, const BlittableValue* rule, Text collection_key, Text key,
                       const Output* value) noexcept nogil:
    cdef ClaimHeader header = ClaimHeader(rule_id_of(rule), <uint16_t>collection_key.size,
                                          <uint16_t>(key.size - sizeof(uint32_t)), <uint32_t>value.size)
    output_append(output, &header, sizeof(ClaimHeader))
    output_append(output, collection_key.data, collection_key.size)
    output_append(output, key.data + sizeof(uint32_t), header.key_size)
    output_append(output, value.data, value.size)


cdef inline size_t claim_size(const ClaimHeader* claim) noexcept nogil:
    return sizeof(ClaimHeader) + <size_t>claim.collection_key_size + claim.key_size + claim.value_size


cdef int foreign_claims_check(Writer* writer, ClaimCheck* check, Output* results,
                              CommandFailure* failure) noexcept nogil:
    cdef const ClaimHeader* header
    cdef size_t number
    cdef Span claim
    cdef int code = OK
    for number in range(lock_start(&check.claims, LOCK_PREFIXES), lock_end(&check.claims, LOCK_PREFIXES)):
        claim = lock_entry(&check.claims, number)
        header = <const ClaimHeader*>claim.data
        if claim.size < sizeof(ClaimHeader) or claim.size != claim_size(header):
            return refuse_payload(failure)
        code = foreign_claim_check(writer, header, results, failure)
        if code != OK:
            break
    return code


cdef int foreign_claim_check(Writer* writer, const ClaimHeader* claim, Output* results,
                             CommandFailure* failure) noexcept nogil:
    """Refuse the batch if a document of this shard has a value that it gives to one of another shard."""
    cdef Text collection_key = Text(<const uint8_t*>(claim + 1), claim.collection_key_size)
    cdef ValueState* values = &writer.values
    cdef BlittableValue rule = rule_named_by(writer, claim)
    cdef uint8_t index_number[4]
    cdef Owners owners
    if rule.type == 0:
        output_clear(results)
        error_set(&failure.detail, E_BUSY, b"nothing was written, because a unique rule is being changed")
        failure.detail.offset = REFUSAL_UNKNOWN_RULE
        return E_BUSY
    if is_set_aside(writer, claim.rule_id):
        return refuse_unbuilt(writer, &rule, failure)
    cdef int code = values_tree_open(writer) or record_read(&values.tree, collection_key, 0, claim.rule_id,
                                                            &values.record)
    if code != OK:
        return broken(writer, b"a unique rule without an index") if code == E_NOT_FOUND else code
    store32_be(index_number, (<const IndexRecord*>values.record.data).number)
    output_clear(&values.work)
    output_append(&values.work, index_number, sizeof(index_number))
    output_append(&values.work, collection_key.data + collection_key.size, claim.key_size)
    output_clear(&writer.unique.value)
    output_append(&writer.unique.value, collection_key.data + collection_key.size + claim.key_size, claim.value_size)
    code = values.work.failure or writer.unique.value.failure
    code = code or owners_seek(writer, &rule, output_text(&values.work), 0, &owners)
    if code != OK or owners.live_count == 0:
        return code
    cdef BlittableValue owner = root_of(owners.live.body, owners.live.body_size)
    return unique_refuse(&rule, &owner, &owners, results, failure)


cdef BlittableValue rule_named_by(Writer* writer, const ClaimHeader* claim) noexcept nogil:
    """The result has the type 0 if this writer has no such rule."""
    cdef BlittableValue all_rules = root_of(writer.unique.rules.data, writer.unique.rules.size)
    cdef BlittableValue rules = root_of(NULL, 0)
    cdef BlittableValue rule
    cdef uint32_t index
    blittable_get(&all_rules, <const char*>(claim + 1), claim.collection_key_size, &rules)
    for index in range(blittable_count(&rules)):
        rule = element_of(&rules, index)
        if rule_id_of(&rule) == claim.rule_id:
            return rule
    return root_of(NULL, 0)


cdef int refuse_unclaimed(const Output* listed, Output* results, CommandFailure* failure) noexcept nogil:
    """The list takes the place of the batch's results."""
    output_clear(results)
    output_append(results, listed.data, listed.size)
    if results.failure != OK:
        return results.failure
    error_set(&failure.detail, E_BUSY, b"nothing was written, because a new unique value has to be checked in all "
              b"shards first. Try again.")
    failure.detail.offset = REFUSAL_UNCLAIMED
    return E_BUSY


cdef inline bint is_claim_refusal(const CommandFailure* failure) noexcept nogil:
    return failure.code == E_BUSY and REFUSAL_UNCLAIMED <= failure.detail.offset <= REFUSAL_UNKNOWN_RULE


cdef int claim_refusal_describe(exception, uint64_t refusal, const Output* listed) except -1:
    """Give an exception the `claims` that its batch lacks."""
    cdef size_t offset = 0
    cdef size_t size
    cdef list claims = []
    while offset < listed.size:
        size = claim_size(<const ClaimHeader*>(listed.data + offset))
        claims.append(listed.data[offset:offset + size])
        offset += size
    exception.refusal = refusal
    exception.claims = claims
    return 0


def encode_claims(own, foreign) -> bytes:
    """Return the `claims` for `copy_batch`."""
    return encode_lock(own, foreign)
