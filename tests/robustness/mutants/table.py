"""Planted bugs of the engine: what each changes, and why some cannot be found.

`ci/mutants` changes a copy of the source. A mutant is found when a crash image fails, or one of the engine's quick tests.
Some live because another defence covers for what they take away. Such a mutant stands here twice: alone, with the reason
in `lives`, and together with that other defence, which must be found.
"""

# ruff: noqa: E501  (quoted source is quoted as it is)

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Edit:
    """One replacement; `old` occurs exactly once in `module`, a part of the engine such as `storage/journal`."""

    module: str
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class Mutant:
    """A planted bug. `lives`: why it cannot be found, empty when it must be."""

    name: str
    edits: tuple[Edit, ...]
    lives: str = ""


def one(name: str, module: str, old: str, new: str, lives: str = "") -> Mutant:
    return Mutant(name, (Edit(module, old, new),), lives)


NO_CHAIN = Edit(
    "storage/recovery",
    "if header.previous_hash != recovery.chain or not record_sizes_valid(header):",
    "if not record_sizes_valid(header):",
)
NO_NUMBER = Edit("storage/recovery", " or header.journal != recovery.reader.number:", ":")
NO_CONTIGUITY = Edit(
    "storage/recovery", "    return record_previous_txn(header) == recovery.last_txn\n", "    return True\n"
)
NO_ZERO_TAIL = Edit(
    "storage/recovery", "    if recovery.tail_clean:\n        return OK\n    zeros", "    return OK\n    zeros"
)
NO_PAYLOAD_HASH = Edit(
    "storage/record",
    "    return low == header.payload_hash_low and high == header.payload_hash_high\n",
    "    return True\n",
)

JOURNAL = (
    one(
        "acknowledge before the sync",
        "storage/journal",
        "    if result == 0 and not file.durable:\n",
        "    if False:\n",
    ),
    one(
        "record written before its header hash is set",
        "storage/journal",
        "    header.header_hash = record_header_hash(header)\n    memcpy(record, header, sizeof(RecordHeader))\n",
        "    memcpy(record, header, sizeof(RecordHeader))\n    header.header_hash = record_header_hash(header)\n",
    ),
    one("chain not carried on", "storage/journal", "    journal.chain = header.header_hash\n", ""),
    one("chain not taken up on resuming", "storage/journal", "    journal.chain = chain\n", ""),
    one(
        "resumed at the start", "storage/journal", "    journal.offset = offset\n    journal.chain", "    journal.chain"
    ),
    one(
        "end of a full journal not marked",
        "storage/journal",
        "    result = append_bytes(journal, &header, journal.marker, error)\n",
        "    result = OK\n",
    ),
    one(
        "roll does not go to the start",
        "storage/journal",
        "    journal.following = NULL\n    journal.offset = 0\n",
        "    journal.following = NULL\n",
    ),
    one("new journal's name not durable", "storage/journal", "    if result == 0 and sync:\n", "    if False:\n"),
    one(
        "new journal not synced",
        "storage/journal",
        "    if result == 0:\n        result = journal.disk.sync(file, DISK_SYNC_FULL)\n",
        "",
    ),
    one("needed journal recycled", "storage/journal", "link[0].number >= number:", "link[0].number > number:"),
    one(
        "journal in use recycled as a spare",
        "storage/journal",
        "    while link[0] != NULL and link[0].number >= number:\n",
        "    while link[0] != NULL and link[0].number > number + 1:\n",
    ),
    one("offset does not move", "storage/journal", "    journal.offset += size_bytes\n", ""),
    one(
        "record may fill the last sector",
        "storage/journal",
        "    return file.size_bytes - offset - SECTOR_SIZE if",
        "    return file.size_bytes - offset if",
    ),
    one(
        "spare of any size taken",
        "storage/journal",
        "    while link[0] != NULL and link[0].size_bytes < size_bytes:\n        link = &link[0].next\n    entry = link[0]\n"
        "    if entry != NULL:\n        link[0] = entry.next\n        entry.next = NULL\n",
        "    entry = link[0]\n    if entry != NULL:\n        link[0] = entry.next\n        entry.next = NULL\n"
        "        entry.size_bytes = size_bytes\n",
        lives="a journal that is too short grows with the record that needs more; what is lost is that commits change no "
        "metadata",
    ),
    one(
        "journal's number wrong in its records",
        "storage/journal",
        "    header.journal = journal.current.number\n",
        "    header.journal = journal.current.number & 1\n",
    ),
)

RECORD = (
    Mutant(
        "checksum of the first sector only",
        (
            Edit(
                "storage/record",
                "    hash128(stored, header.stored_size, 0, &low, &high)\n",
                "    hash128(stored, header.stored_size if header.stored_size < 3968 else 3968, 0, &low, &high)\n",
            ),
            Edit(
                "storage/record",
                "    hash128(payload, header.stored_size, 0, &header",
                "    hash128(payload, header.stored_size if header.stored_size < 3968 else 3968, 0, &header",
            ),
        ),
    ),
    Mutant("payload hash unchecked", (NO_PAYLOAD_HASH,)),
    one(
        "header hash unchecked",
        "storage/record",
        "        and header.header_hash == record_header_hash(header)\n",
        "        and header.header_hash != 0\n",
    ),
    one(
        "diff against a page from before the checkpoint",
        "storage/record",
        "or older.logged_whole <= share.whole_limit:",
        "or older.logged_whole == 0:",
    ),
    one(
        "diff against a page of the checkpoint itself",
        "storage/record",
        "or older.logged_whole <= share.whole_limit:",
        "or older.logged_whole < share.whole_limit:",
    ),
    one(
        "what lay in the gap is taken as known",
        "storage/record",
        "        unknown_start = base_header.lower\n        unknown_end = base_header.upper\n",
        "        unknown_start = PAGE_SIZE\n",
    ),
    one(
        "front of a page not logged",
        "storage/record",
        "        encode_span(writer, base, unknown_start, unknown_end, HASH_SIZE, header.lower)\n",
        "",
    ),
    one(
        "back of a page logged too short",
        "storage/record",
        "header.upper, PAGE_SIZE)\n    else:",
        "header.upper + 8, PAGE_SIZE)\n    else:",
    ),
    one(
        "inner pages of runs not logged",
        "storage/record",
        "    if end > offset:\n",
        "    if end > offset and offset == 0:\n",
    ),
    one(
        "last page of a run not logged",
        "storage/record",
        "    if end > offset:\n",
        "    if end > offset + PAGE_SIZE or offset == 0:\n",
    ),
    one(
        "whole image laid over what was there",
        "storage/record",
        "    if cursor.flags & ENTRY_WHOLE:\n        memset(image",
        "    if False:\n        memset(image",
    ),
    one(
        "joined ranges leave the bytes between out",
        "storage/record",
        "            memcpy(writer.position, writer.image + last_end, end - last_end)\n",
        "            memcpy(writer.position + (start - last_end), writer.image + start, end - start)\n",
    ),
    one(
        "whole image said to be an older one's",
        "storage/record",
        "        version.logged_whole = older.logged_whole\n",
        "        version.logged_whole = version.txn_id\n",
        lives="the limit is set between two transactions: a difference and the image it rests on lie on the same side of it",
    ),
    one(
        "noted changes take the place of those before",
        "storage/scratch",
        "    notes[first].end = <uint16_t>end if notes[after - 1].end < end else notes[after - 1].end\n",
        "    notes[first].end = <uint16_t>end\n",
    ),
    one(
        "notes that are full forget",
        "storage/scratch",
        "            version.note_count = NOTES_ALL\n            return\n",
        "            return\n",
    ),
    one(
        "what a savepoint keeps is not noted",
        "storage/txn",
        "        version.note_count = before.note_count\n",
        "        version.note_count = 0\n",
    ),
    one("changes of unknown place taken for noted ones", "storage/txn", "    version.note_count = NOTES_ALL\n", ""),
    one(
        "last noted range not logged",
        "storage/record",
        "    for index in range(version.note_count):\n        compare_blocks",
        "    for index in range(version.note_count - 1):\n        compare_blocks",
    ),
    one(
        "found leaf counts after pages moved",
        "storage/txn",
        "    txn.stamp += 1\n    env.writer.allocation.free_pages += run_pages\n",
        "    env.writer.allocation.free_pages += run_pages\n",
    ),
    one(
        "block's last byte not compared",
        "storage/record",
        "        if memcmp(image + start, base + start, stop - start) != 0:\n            first = start\n",
        "        if memcmp(image + start, base + start, stop - start - 1) != 0:\n            first = start\n",
    ),
)

RECOVERY = (
    Mutant(
        "chain unchecked",
        (NO_CHAIN,),
        lives="transaction numbers, journal numbers and the zeroed tail each keep old records out as well",
    ),
    Mutant("transaction numbers unchecked", (NO_CONTIGUITY,), lives="the chain says the same"),
    Mutant("journal's number unchecked", (NO_NUMBER,), lives="the chain says the same"),
    Mutant("chain and numbers unchecked", (NO_CHAIN, NO_NUMBER, NO_CONTIGUITY)),
    Mutant("tail not zeroed", (NO_ZERO_TAIL,), lives="the chain keeps what lies behind the break out"),
    Mutant(
        "tail not zeroed and chain unchecked",
        (NO_ZERO_TAIL, NO_CHAIN),
        lives="the numbers of transactions and journals still keep old records out",
    ),
    Mutant("tail not zeroed, chain and numbers unchecked", (NO_ZERO_TAIL, NO_CHAIN, NO_CONTIGUITY, NO_NUMBER)),
    one(
        "zeroed tail not synced",
        "storage/recovery",
        "    if result == 0:\n        result = env.disk.sync(file, DISK_SYNC_DATA)\n",
        "",
        lives="the chain keeps what lies behind the break out, zeroed or not",
    ),
    one(
        "break in a journal with a torn tail left out",
        "storage/recovery",
        " and recovery.tail_clean and not accept_loss_after:\n",
        " and not accept_loss_after:\n",
        lives="the next record is written over the torn one, and the chain keeps what is left of it out",
    ),
    one(
        "header before the images are durable",
        "storage/recovery",
        "    if result == OK:\n        result = pager_sync(&env.pager, error)\n    if result == OK:\n        result = zero_tail",
        "    if result == OK:\n        result = zero_tail",
    ),
    one(
        "later journals stay",
        "storage/recovery",
        "    if result == OK:\n        result = remove_later(recovery, error)\n",
        "",
        lives="a journal that is due replaces one of its name, and the chain keeps what the others hold out",
    ),
    one(
        "removed journals not durably removed",
        "storage/recovery",
        "            removed = True\n",
        "            removed = False\n",
        lives="one that comes back is removed again, and the chain keeps what it holds out",
    ),
    one(
        "new journal after recovery not durable",
        "storage/recovery",
        "recovery.reader.number + 1, size_bytes, True, error)",
        "recovery.reader.number + 1, size_bytes, False, error)",
    ),
    one(
        "images forgotten before they are written",
        "storage/recovery",
        "    cdef int result = flush_versions(env, UINT64_MAX, &pages, error)\n",
        "    cdef int result = OK\n",
    ),
    one(
        "user transaction number not replayed",
        "storage/recovery",
        "        recovery.user_txn = header.user_txn_last\n",
        "        pass\n",
    ),
    one(
        "length of the file not replayed",
        "storage/recovery",
        "    recovery.file_pages = header.file_pages\n    if header",
        "    if header",
    ),
    one(
        "file not grown for its records",
        "storage/recovery",
        "    return pager_grow(&env.pager, pages, error)\n",
        "    return OK\n",
    ),
    one(
        "torn record taken for damage",
        "storage/recovery",
        "    return not (reader == &recovery.reader and offset == recovery.offset\n",
        "    return not (False and offset == recovery.offset\n",
    ),
    one(
        "damage taken for a torn tail",
        "storage/recovery",
        "    if result != OK or found_txn == 0:\n        return result\n",
        "    if result != OK or found_txn != 0:\n        return result\n    return OK\n",
    ),
    one(
        "missing journal taken for the end",
        "storage/recovery",
        "        return E_CORRUPT\n    if result != OK:\n        error[0] = cause\n",
        "        return OK\n    if result != OK:\n        error[0] = cause\n",
    ),
    one(
        "chain of a full journal not carried on",
        "storage/recovery",
        "            recovery.chain = header.header_hash\n            recovery.offset = 0\n",
        "            recovery.offset = 0\n",
    ),
    one("new journal does not continue the chain", "storage/recovery", "    env.journal.chain = recovery.chain\n", ""),
    one(
        "header names the journal that was cut",
        "storage/recovery",
        "    header.journal_first = env.journal.current.number\n",
        "    header.journal_first = recovery.reader.number\n",
    ),
    one(
        "inner pages of runs not replayed",
        "storage/recovery",
        "            return E_CORRUPT\n        record_apply(cursor, version.data)\n        return OK\n    if cursor.flags",
        "            return E_CORRUPT\n        return OK\n    if cursor.flags",
    ),
    one(
        "large records left out of the replay",
        "storage/recovery",
        "        if header.txn_id > recovery.limit_txn:\n            return OK\n",
        "        if header.txn_id > recovery.limit_txn or header.page_count > 20:\n            return OK\n",
    ),
)

CHECKPOINT = (
    one(
        "header before the data is durable",
        "storage/checkpoint",
        "    result = pager_sync(&env.pager, error)\n    if result == OK:\n        result = read_back_roots",
        "    result = OK\n    if result == OK:\n        result = read_back_roots",
    ),
    one(
        "journals recycled before the header",
        "storage/checkpoint",
        "    cdef int result = flush_versions(env, header.checkpoint_txn, pages, error)\n",
        "    journal_recycle(&env.journal, header.journal_first)\n"
        "    cdef int result = flush_versions(env, header.checkpoint_txn, pages, error)\n",
    ),
    one(
        "pages newer than the checkpoint written",
        "storage/checkpoint",
        "    while version != NULL and version.txn_id > limit:\n",
        "    while False:\n",
    ),
    one(
        "end of the journal noted late",
        "storage/checkpoint",
        "    result = pager_sync(&env.pager, error)\n    if result == OK:\n        result = read_back_roots",
        "    result = pager_sync(&env.pager, error)\n    header.journal_offset = env.journal.offset\n"
        "    header.journal_chain = env.journal.chain\n    header.journal_first = env.journal.current.number\n"
        "    header.checkpoint_txn = env.published_txn\n    if result == OK:\n        result = read_back_roots",
    ),
    one(
        "first change after a checkpoint not logged whole",
        "storage/checkpoint",
        "        env.whole_limit = cut.txn_id\n",
        "",
    ),
    one(
        "whole images asked for too late",
        "storage/checkpoint",
        "            atomic_store64(&env.checkpoint_txn, header.checkpoint_txn)\n",
        "            atomic_store64(&env.checkpoint_txn, header.checkpoint_txn)\n"
        "            env.whole_limit = env.published_txn\n",
        lives="a later limit only asks for more whole images; the early one stays in force",
    ),
    Mutant(
        "whole images asked for after the pages are written",
        (
            Edit("storage/checkpoint", "        env.whole_limit = cut.txn_id\n", ""),
            Edit(
                "storage/checkpoint",
                "            atomic_store64(&env.checkpoint_txn, header.checkpoint_txn)\n",
                "            atomic_store64(&env.checkpoint_txn, header.checkpoint_txn)\n"
                "            env.whole_limit = env.published_txn\n",
            ),
        ),
    ),
    one(
        "user transaction number not in the header",
        "storage/checkpoint",
        "        header.user_txn = env.published_user_txn\n",
        "",
    ),
    one(
        "length of the file not in the header",
        "storage/checkpoint",
        "        header.file_pages = cut.file_pages\n",
        "",
    ),
    one(
        "old readers not waited for",
        "storage/checkpoint",
        "    while scratch_oldest_epoch(&env.scratch) < epoch:\n",
        "    while False:\n",
    ),
    one(
        "last page of a batch not written",
        "storage/checkpoint",
        "    cdef int result = pager_write(&env.pager, batch.writes, batch.count, error)\n",
        "    cdef int result = pager_write(&env.pager, batch.writes, batch.count - (batch.count > 3), error)\n",
    ),
    one("placed pages not synced before their record", "storage/placing", " or sync_placed(file, error)\n", "\n"),
    one("used pages placed", "storage/placing", "max64(member.unused_from, version.page + 1)", "member.unused_from"),
    one("pages placed without a record to replay", "storage/placing", " or env.published_txn == env.whole_limit:", ":"),
    one(
        "written pages kept as dirty without their image",
        "storage/checkpoint",
        "                and compare_swap_pointer(scratch_slot(&env.scratch, page), version, NULL):\n",
        "                and version.older == NULL:\n",
    ),
)

PAGER = (
    one(
        "one header copy only",
        "storage/pager",
        "    cdef uint64_t which = PAGE_HEADER_B if header.sequence & 1 else PAGE_HEADER_A\n",
        "    cdef uint64_t which = PAGE_HEADER_A\n",
    ),
    one(
        "header copy by parity of the transaction",
        "storage/pager",
        "    cdef uint64_t which = PAGE_HEADER_B if header.sequence & 1 else PAGE_HEADER_A\n",
        "    cdef uint64_t which = PAGE_HEADER_B if header.checkpoint_txn & 1 else PAGE_HEADER_A\n",
    ),
    one(
        "header copies not synced",
        "storage/pager",
        "    if result == OK:\n        result = pager_sync(pager, error)\n    if result == OK:\n        result = pager_read_header",
        "    if result == OK:\n        result = pager_read_header",
    ),
    one(
        "torn header taken",
        "storage/pager",
        "    return header.magic == MAGIC_FILE and header.hash == header_hash(header)\n",
        "    return header.magic == MAGIC_FILE\n",
    ),
    one(
        "second copy of the header not written",
        "storage/pager",
        "    if result == OK:\n        header.sequence += 1\n        result = store_copy(pager, header, error)\n",
        "",
    ),
    one(
        "page hashes unchecked",
        "storage/pager",
        "    if header.hash != hash64(data + 8, PAGE_SIZE - 8, page_seed(pager, page)):\n",
        "    if False:\n",
    ),
    one(
        "hash of another page number",
        "storage/pager",
        "    return pager.hash_seed ^ (page * 0x9E3779B97F4A7C15ULL)\n",
        "    return pager.hash_seed\n",
        lives="no crash puts a page in another's place, and the number that it carries would tell as well",
    ),
    one(
        "file not lengthened",
        "storage/pager",
        "    result = pager_allocate(pager, target)\n    if result != 0 and",
        "    result = 0\n    if result != 0 and",
    ),
    one(
        "neighbours written to the first one's place",
        "storage/pager",
        "        result = pager.disk.write(pager.file, vectors, used, writes[first].page << PAGE_SHIFT)\n        if result != 0:\n",
        "        result = pager.disk.write(pager.file, vectors, used, writes[0].page << PAGE_SHIFT)\n        if result != 0:\n",
    ),
)

ENV = (
    one(
        "new environment not synced",
        "storage/env",
        "        failed = env.disk.sync(env.pager.file, DISK_SYNC_FULL)\n",
        "        failed = 0\n",
    ),
    one(
        "first journal's name not durable",
        "storage/env",
        "journal_start(&env.journal, 1, JOURNAL_BYTES_FIRST, True, error)",
        "journal_start(&env.journal, 1, JOURNAL_BYTES_FIRST, False, error)",
    ),
    one(
        "user transaction number not published",
        "storage/commit",
        "        atomic_store64(&env.published_user_txn, sealed.user_txn_last)\n",
        "        pass\n",
    ),
    one(
        "length of the file not in the record",
        "storage/commit",
        "    header.file_pages = sealed.file_pages\n",
        "    header.file_pages = env.header.file_pages\n",
    ),
    one("allocation forgotten after a commit", "storage/commit", "    env.sealed = env.writer.allocation\n", ""),
    one(
        "failed record acknowledged",
        "storage/commit",
        "        outcome.offset = cause.offset\n        return E_UNKNOWN_OUTCOME\n",
        "        outcome.offset = cause.offset\n        outcome.code = OK\n        return OK\n",
    ),
    one(
        "writes go on after a failed sync",
        "storage/commit",
        "            env_poison(env, &outcome)\n",
        "            pass\n",
    ),
    one(
        "sealed transactions written in reverse",
        "storage/commit",
        "    entry = &env.queue[(env.queue_first + env.queue_count) % SEALED_MAX]\n    entry[0] = sealed[0]\n",
        "    entry = &env.queue[(env.queue_first + env.queue_count) % SEALED_MAX]\n"
        "    if env.queue_count != 0:\n        entry[0] = env.queue[env.queue_first]\n"
        "        entry = &env.queue[env.queue_first]\n    entry[0] = sealed[0]\n",
    ),
    one(
        "told before it is written",
        "storage/commit",
        "    if outcome.code == OK and env.read_only:\n",
        "    if sealed.done != NULL:\n        sealed.done[0] = True\n    if outcome.code == OK and env.read_only:\n",
        lives="the caller that is told is the thread that writes, so it looks only afterwards",
    ),
)

TXN = (
    one(
        "page of before a savepoint changed in place",
        "storage/txn",
        "            if not (env.writer.savepoint_active and version.savepoint < env.writer.savepoint):\n",
        "            if True:\n",
    ),
    one("rollback keeps the allocation", "storage/txn", "    writer.allocation = writer.savepoint_allocation\n", ""),
    one(
        "freed pages stay used",
        "storage/txn",
        "    if not bitmap_change(bitmap, <uint32_t>(page % BITMAP_PAGES), run_pages, False):\n",
        "    if False:\n",
    ),
    one(
        "freed page's image goes to the data file",
        "storage/txn",
        "    version = new_version(txn, page, VERSION_FREED)\n    return version != NULL and push_version(txn, version)\n",
        "    return True\n",
    ),
    one(
        "allocated pages not marked",
        "storage/txn",
        "    if not bitmap_change(bitmap, <uint32_t>(found % BITMAP_PAGES), run_pages, True):\n",
        "    if False:\n",
    ),
    one(
        "undone pages not unlinked",
        "storage/txn",
        "        unlink_version(env, version)\n        scratch_drop_data(&env.scratch, version)\n        last",
        "        scratch_drop_data(&env.scratch, version)\n        last",
    ),
    one(
        "changed page not dirty",
        "storage/txn",
        "        scratch_mark_dirty(&env.scratch, version.page)\n",
        "        pass\n",
    ),
    one(
        "released savepoint drops the newer image",
        "storage/txn",
        "            scratch_drop_data(&env.scratch, version.older)\n            env.writer.touched_pages -= 1\n",
        "            scratch_drop_data(&env.scratch, version)\n            env.writer.touched_pages -= 1\n",
    ),
    one(
        "new page keeps the old one's diff base",
        "storage/txn",
        "    version = new_version(txn, page, VERSION_FRESH)\n",
        "    version = new_version(txn, page, 0)\n",
        lives="the mark that freed the page lies below it, and what lies above such a mark is logged whole too",
    ),
    Mutant(
        "new page is a diff against a freed one",
        (
            Edit(
                "storage/txn",
                "    version = new_version(txn, page, VERSION_FRESH)\n",
                "    version = new_version(txn, page, 0)\n",
            ),
            Edit(
                "storage/txn",
                "    version = new_version(txn, page, VERSION_FREED)\n    return version != NULL and push_version(txn, version)\n",
                "    return True\n",
            ),
        ),
    ),
)

REST = (
    one(
        "run of free pages one too short",
        "storage/freespace",
        "    return bit if bit + count <= end and position - bit >= count else FREESPACE_NONE\n",
        "    return bit if bit + count <= end + 1 and position - bit + 1 >= count else FREESPACE_NONE\n",
    ),
    one(
        "bits of the neighbours cleared",
        "storage/freespace",
        "            words[position >> 6] &= ~mask\n",
        "            words[position >> 6] &= ~(mask | mask << 1)\n",
    ),
    one(
        "dirty pages of every other word passed over",
        "storage/scratch",
        "        page = (page & ~<uint64_t>63) + 64\n    return UINT64_MAX",
        "        page = (page & ~<uint64_t>63) + 128\n    return UINT64_MAX",
    ),
    one(
        "dirty mark lost when the page changes meanwhile",
        "storage/scratch",
        "    if <uint64_t>atomic_load_pointer(slot) > SLOT_VERIFIED:\n        scratch_mark_dirty(scratch, page)\n",
        "    if <uint64_t>atomic_load_pointer(slot) > SLOT_VERIFIED:\n        pass\n",
    ),
    one(
        "a run's memory given back with its first page",
        "storage/scratch",
        "    run.references -= 1\n",
        "    run.references = 0\n",
    ),
    one(
        "refused batch leaves its first commands",
        "writer/merger",
        "user.command_count > 1 or refuses_late(user) or writer.unique.rules.size != 0 or user.sequence\n",
        "False\n",
    ),
    one(
        "counters not written with the commit",
        "writer/merger",
        "        code = writer_flush(merger.writer)\n    if code != OK:\n        merger.next_user_txn = first\n",
        "        code = OK\n    if code != OK:\n        merger.next_user_txn = first\n",
    ),
    one(
        "state of the refused batch kept",
        "writer/merger",
        "        return writer_reload(writer) if code == OK else code\n",
        "        return code\n",
    ),
)

VERSIONS = (
    one(
        "versions stay alive after their conflict",
        "writer/row_writes",
        "            code = version_retire(writer, etags[index])\n    writer.state.conflicts -= 1\n",
        "            code = OK\n    writer.state.conflicts -= 1\n",
    ),
    one(
        "a collection is not told of a conflict",
        "writer/versions",
        "        writer.state.conflicts += 1\n        code = subject_depart(writer, subject)\n",
        "        writer.state.conflicts += 1\n",
    ),
    one(
        "what is known of others not written with the commit",
        "writer/row_writes",
        "        code = known_write(&writer.tables, writer.known, writer.known_count)\n",
        "        code = OK\n",
    ),
    one(
        "what the sender had seen is not kept for later writes",
        "writer/row_writes",
        "    count = vector_merge(writer.vector, count, VECTOR_ENTRIES_MAX - 1, writer.known, writer.known_count)\n",
        "    pass\n",
    ),
    one(
        "what was made by a rule is taken for known",
        "documents/item_frames",
        "    if item.header.flags & ITEM_FLAGS_LATE or travels != TRAVELS_ONCE:\n",
        "    if travels != TRAVELS_ONCE:\n",
    ),
    one(
        "versions in conflict are taken for known",
        "documents/item_frames",
        "    if item.header.flags & ITEM_FLAGS_LATE or travels != TRAVELS_ONCE:\n",
        "    if item.header.flags & ITEM_FLAGS_LATE:\n",
    ),
    one(
        "dropped deletions come back as documents",
        "writer/versions",
        "    if not same and (count == 0 or not arriving.flags & ITEM_RESOLVED) and was_dropped(writer, arriving, count):\n",
        "    if False:\n",
    ),
    one(
        "of equal vectors the first one stays",
        "writer/versions",
        "version_order(writer, command, arriving, here) <= 0):\n",
        "True):\n",
    ),
)

SETS = (
    one(
        "dead rows are members of their home",
        "trees/table",
        "            members[word] &= load64(alive.data + 8 * word)\n",
        "            pass\n",
    ),
    one(
        "cleaned rows stay in their home",
        "trees/table",
        "    code = homes_leave(table, group, &homes)\n",
        "    code = OK\n",
    ),
    one(
        "homes beyond the eighth are forgotten",
        "trees/table",
        "        code = homes_leave(table, row_id >> SET_GROUP_SHIFT, homes)\n        index = 0\n",
        "        homes.count = 0\n        index = 0\n",
    ),
    one(
        "a deleted row stays in its home",
        "trees/table",
        "        code = set_clear(table, home, row_id >> SET_GROUP_SHIFT, members)\n",
        "        code = OK\n",
    ),
)

EXTENSIONS = (
    one("a put drops the lists of extensions", "writer/owners", " or subject.cover.flags & COVER_LISTS or", " or"),
    one("extensions outlive a deletion that arrives", "writer/owners", "owner_drop(writer, &owner, True)", "OK"),
    one(
        "dropped extensions come back",
        "writer/extension_writes",
        "if was_brought(writer, arrival.vector, arrival.vector_count):",
        "if False:",
    ),
    one("the loser of a rule is not kept", "writer/versions", "    if not version.lost:\n", "    if True:\n"),
    one(
        "a removed revision keeps its contents",
        "writer/revisions",
        "revision_retain(writer, item.header.flags, item.body, item.body_size, -1)",
        "OK",
    ),
    one("a merge loses the shares of others", "writer/counters", "arrival, counters_merge)", "arrival, NULL)"),
    one(
        "a replaced attachment keeps its content", "writer/attachments", "if code == OK and before.exists:", "if False:"
    ),
    one("extensions count as content", "writer/owners", "    if not subject.flags & ITEM_FROM_INDEX:", "    if False:"),
    one("no boundaries", "documents/item_frames", "code = send_boundary(sender, item, vector, count)", "pass"),
    one("no interim versions", "documents/item_frames", "code = send_interim(sender, item[0], vector, count)", "pass"),
    one("a compaction keeps erased extensions", "tools/compact", "code = follow_erased(copier)", "code = OK"),
)

SERIES = (
    one(
        "an append hides no entry of another lane",
        "writer/series",
        "seen.generation + (not write.increments or seen.width == 0)",
        "seen.generation",
    ),
    one("the last segment of another lane is deleted", "writer/series", " and (is_own or code == OK):", ":"),
    one(
        "a scale may lose the sign of zero",
        "documents/segments",
        "load64(&product) == load64(&value)",
        "product == value",
    ),
    one(
        "overlapped segments are counted whole",
        "documents/series",
        "reader.lanes[index].coder.entry.time <= last:",
        "False:",
    ),
)

STORES = (
    one("stores: file not synced", "lsm/builder", "    if last or builder.record", "    if builder.record"),
    one("stores: name not synced", "lsm/manifest", "result = lsm.env.disk.sync_dir(lsm.env.disk)", "result = 0"),
    one("stores: flushed writes replayed", "lsm/writes", "        if position[0] <= lsm.present.position:\n", "        if False:\n"),
    one("stores: unflushed log released", "lsm/opening", "env_log_release(lsm.env, lsm.flushed)", "env_log_release(lsm.env, lsm.durable)"),
    one("stores: deletion dropped above older runs", "lsm/compaction", "(entry.kind == ENTRY_DELETE and step.job.bottom)", "entry.kind == ENTRY_DELETE"),
    one("stores: floor ignored by ranges", "lsm/merge", "    if source.run == NULL:\n        return cover\n", "    return cover\n"),
    one("stores: ingest below the memory table", "lsm/transfer", "    result = result or lsm_flush(lsm, False, error)\n", ""),
    one("stores: block not verified", "lsm/blocks", "if trailer.hash != envelope_hash(lsm, place, data, size[0]):", "if False:"),
    one("stores: log recycled by a checkpoint", "storage/checkpoint", "header.log_journal or header.journal_first", "header.journal_first"),
    one("stores: log forgotten by a recovery", "storage/recovery", "    header.log_journal, header.log_txn = recovery.log_journal, recovery.log_txn\n", ""),
)  # fmt: skip

MUTANTS: tuple[Mutant, ...] = (
    *JOURNAL,
    *RECORD,
    *RECOVERY,
    *CHECKPOINT,
    *PAGER,
    *ENV,
    *TXN,
    *REST,
    *VERSIONS,
    *SETS,
    *EXTENSIONS,
    *SERIES,
    *STORES,
)
