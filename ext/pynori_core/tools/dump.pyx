"""Produces the output of `pynori inspect`: headers, journals, pages, trees and documents as lines of text.

Headers and journals are read as raw bytes, so they can be inspected even if the environment is damaged or open. Pages,
trees and documents are read through a transaction on the environment, opened read-only. Nothing is ever written. In
this file, *whole* means intact, with a valid checksum.
"""

import os
import textwrap

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memset

from pynori_core.base cimport (
    E_NOT_FOUND, OK, ErrorDetail, Output, error_clear, error_set, hash64, output_init, output_release, raise_error,
)
from pynori_core.documents cimport (
    CONFLICT_VERSIONS_MAX, ID_KEY_SIZE_MAX, ID_SIZE_MAX, INDEX_ID, ITEM_CONFLICT, ITEM_KINDS, ITEM_REVISION, KINDS,
    TIMESTAMP_TEXT_SIZE, VECTOR_ENTRIES_MAX, VECTOR_TEXT_MAX, Cover, DocumentTables, ExtensionWalk, Item, VectorEntry,
    conflict_read, extension_next, extension_walk, flags_words, item_decode, item_vector, kind_traits, tables_key,
    tables_open, timestamp_format, vector_format,
)
from pynori_core.encoding cimport MetadataOverlay, blittable_validate, json_write_document
from pynori_core.storage cimport (
    JOURNAL_FLAG_LOG, JOURNAL_FLAG_LZ4, JOURNAL_FLAG_NEXT, LEAF_RUN, MAGIC_FILE, PAGE_HEADER_A, PAGE_HEADER_B,
    PAGE_SHIFT, PAGE_SIZE, PAGE_TRAITS, PAGE_TYPES, PAGE_TYPE_BITMAP, PAGE_TYPE_CATALOG, PAGE_TYPE_LEAF, PAGE_TYPE_RUN,
    SECTOR_SIZE, BranchEntry, DiskHandle, Environment, FileHeader, LeafEntry, PageHeader, RecordHeader, RunReference,
    Transaction, TreeHeader, bitmap_count_used, catalog_tree, journal_number, page_traits, record_header_valid,
    record_payload_valid, record_size, record_sizes_valid, FORMAT_VERSION_SEALED,
)
from pynori_core.trees cimport (
    IndexEntry, Value, branch_entry, branch_key, leaf_entry, leaf_key, leaf_value, page_sound, table_find, tree_get64,
)
from pynori_core.base import CorruptError, NotFound

PREVIEW_SIZE = 64                  # bytes of a key or value that are shown
LINES_MAX = 100_000                # entries of a tree or journal that are printed


# Headers.

def dump_header(directory):
    """Lines about both copies of the file header; the one that counts is marked."""
    cdef bytes content
    cdef const FileHeader* copy
    disk = DiskHandle(os.fspath(directory))
    copies = []
    for name, page in (("A", PAGE_HEADER_A), ("B", PAGE_HEADER_B)):
        content = disk.read("data.pynori", <uint64_t>page << PAGE_SHIFT, SECTOR_SIZE)
        copy = <const FileHeader*><const char*>content
        whole = copy.magic == MAGIC_FILE and copy.hash == hash64(copy, sizeof(FileHeader) - 8, 0)
        copies.append((name, page, content, whole, copy.sequence))
    newest = max((entry[4] for entry in copies if entry[3]), default=None)
    for name, page, content, whole, sequence in copies:
        state = "not whole" if not whole else "counts" if sequence == newest else "older"
        yield f"copy {name} at offset {page << PAGE_SHIFT}: {state}"
        copy = <const FileHeader*><const char*>content
        if copy.magic == MAGIC_FILE:
            yield from header_lines(content)


def header_lines(bytes content not None):
    cdef const FileHeader* copy = <const FileHeader*><const char*>content
    yield f"  format version     {copy.version}" + (", encrypted" if copy.version == FORMAT_VERSION_SEALED else "")
    yield (f"  features           compatible 0x{copy.features_compatible:x}, read only 0x{copy.features_read_only:x}, "
           f"incompatible 0x{copy.features_incompatible:x}")
    yield f"  environment id     {copy.env_id[:16].hex()}"
    yield f"  sequence           {copy.sequence}"
    yield f"  checkpoint         transaction {copy.checkpoint_txn}, user transaction {copy.user_txn}"
    yield (f"  journal            from {copy.journal_first:016x}, offset {copy.journal_offset}, "
           f"chain {copy.journal_chain:016x}")
    if copy.log_journal:
        yield f"  log of the stores  from journal {copy.log_journal:016x}, transaction {copy.log_txn}"
    yield f"  data file          {copy.file_pages} pages of {copy.page_size} bytes"
    yield f"  created            {copy.created_ms} ms Unix time"


# Journals.

def dump_journal(directory):
    """A line for each record in each journal, in order; says what is damaged, foreign, or left over."""
    disk = DiskHandle(os.fspath(directory))
    env_id = environment_id(disk)
    cdef uint64_t number = 0
    for name in disk.names():
        if journal_number(name.encode(), &number):
            yield f"{name}: {disk.size(name)} bytes"
            yield from journal_records(disk, name, number, env_id)


def environment_id(DiskHandle disk not None):
    cdef bytes content
    cdef const FileHeader* copy
    for page in (PAGE_HEADER_A, PAGE_HEADER_B):
        content = disk.read("data.pynori", <uint64_t>page << PAGE_SHIFT, SECTOR_SIZE)
        copy = <const FileHeader*><const char*>content
        if copy.magic == MAGIC_FILE and copy.hash == hash64(copy, sizeof(FileHeader) - 8, 0):
            return copy.env_id[:16]
    raise CorruptError("data.pynori: neither copy of the header is intact")


def journal_records(DiskHandle disk not None, str name not None, uint64_t number, bytes env_id not None):
    cdef uint64_t size_bytes = disk.size(name)
    cdef uint64_t offset = 0
    cdef uint64_t chain = 0
    cdef const RecordHeader* record
    cdef bytes content
    while offset + SECTOR_SIZE <= size_bytes:
        content = disk.read(name, offset, SECTOR_SIZE)
        record = <const RecordHeader*><const char*>content
        if not record_header_valid(record, <const uint8_t*><const char*>env_id) or not record_sizes_valid(record):
            yield f"  {offset:>10}  " + ("zeros" if not any(content) else "no header of this environment")
            return
        notes = []
        if record.journal != number:
            notes.append(f"left over from journal {record.journal:016x}")
        if offset != 0 and record.previous_hash != chain:
            notes.append("does not continue the chain")
        if record.flags & JOURNAL_FLAG_LOG:
            notes.append("log of the stores")
        if record.flags & JOURNAL_FLAG_NEXT:
            notes.append("full, the next journal follows")
        elif not payload_whole(disk, name, offset, content):
            notes.append("PAYLOAD DAMAGED")
        yield (f"  {offset:>10}  transaction {record.txn_id}, user {record.user_txn_first}-{record.user_txn_last}, "
               f"{record.page_count} pages, {record.stored_size} bytes"
               + (f" of {record.plain_size} (LZ4)" if record.flags & JOURNAL_FLAG_LZ4 else "")
               + f", hash {record.header_hash:016x}" + "".join(f"; {note}" for note in notes))
        chain = record.header_hash
        offset += record_size(record.stored_size)


def payload_whole(DiskHandle disk not None, str name not None, uint64_t offset, bytes first not None):
    cdef const RecordHeader* record = <const RecordHeader*><const char*>first
    cdef bytes whole
    if offset + record_size(record.stored_size) > <uint64_t>disk.size(name):
        return False
    whole = disk.read(name, offset, record_size(record.stored_size))
    return record_payload_valid(record, <const uint8_t*><const char*>whole + sizeof(RecordHeader))


# Pages.

def dump_page(directory, uint64_t number, key=None):
    """Yield lines about a page as of the last transaction. If it is corrupt, show the data file's raw page instead."""
    cdef bytes content
    try:
        with Environment.open(directory, read_only=True, key=key) as env, env.read() as txn:
            content = txn.page(number)
    except CorruptError as error:
        yield f"not to be trusted: {error}"
        if key is not None:
            return
        content = DiskHandle(os.fspath(directory)).read("data.pynori", number << PAGE_SHIFT, PAGE_SIZE)
    yield from page_lines(content)


def page_lines(bytes content not None):
    cdef const uint8_t* data = <const uint8_t*><const char*>content
    cdef const PageHeader* top = <const PageHeader*>data
    name = PAGE_TRAITS[top.type].name.decode() if top.type < PAGE_TYPES else "unknown type"
    yield (f"page {top.page}: {name} {top.type}, transaction {top.txn_id}, "
           f"tree {top.tree}, level {top.level}, hash {top.hash:016x}")
    if page_traits(top.type).slotted:
        yield f"{top.count} entries, lower {top.lower}, upper {top.upper}, holes {top.holes}, link {top.link}"
        if page_sound(data, top.page, top.tree, top.level):
            yield from slot_lines(content)
        else:
            yield "its slots are malformed"
    elif top.type == PAGE_TYPE_CATALOG:
        yield f"{top.count} trees, next page {top.link}"
        yield from catalog_lines(content)
    elif top.type == PAGE_TYPE_BITMAP:
        yield f"{bitmap_count_used(data, 65024)} of 65024 pages used"
    elif top.type == PAGE_TYPE_RUN:
        yield f"{top.run_pages} pages, a value of {top.value_size} bytes: {preview(content[64:64 + top.value_size])}"
    else:
        yield from textwrap.wrap(content[:256].hex(), 64)


def slot_lines(bytes content not None):
    cdef const uint8_t* data = <const uint8_t*><const char*>content
    cdef const PageHeader* top = <const PageHeader*>data
    cdef const LeafEntry* leaf
    cdef const BranchEntry* branch
    cdef const RunReference* run
    cdef uint32_t index
    for index in range(top.count):
        if top.type == PAGE_TYPE_LEAF:
            leaf = leaf_entry(data, index)
            key = (<const char*>leaf_key(leaf))[:leaf.key_size]
            if leaf.flags & LEAF_RUN:
                run = <const RunReference*>leaf_value(leaf)
                yield f"  {preview(key)} = run at page {run.page}, {run.size} bytes"
            else:
                value = (<const char*>leaf_value(leaf))[:leaf.value_size]
                yield f"  {preview(key)} = {leaf.value_size} bytes {preview(value)}"
        else:
            branch = branch_entry(data, index)
            yield f"  {preview((<const char*>branch_key(branch))[:branch.key_size])} -> page {branch.child}"


def catalog_lines(bytes content not None):
    cdef const uint8_t* data = <const uint8_t*><const char*>content
    cdef const TreeHeader* tree_header
    cdef uint32_t index
    for index in range(84):
        tree_header = catalog_tree(data, index)
        if tree_header.root != 0:
            name = tree_header.name[:min(tree_header.name_size, 40)].decode("utf-8", "replace")
            yield (f"  {index}: '{name}', root {tree_header.root}, depth {tree_header.depth}, "
                   f"flags {tree_header.flags}, {tree_header.entries} entries, {tree_header.branch_pages} branches, "
                   f"{tree_header.leaf_pages} leaves, {tree_header.run_pages} pages of runs")


def preview(bytes value not None):
    """Text as text, everything else in hexadecimal; both cut short."""
    start = value[:PREVIEW_SIZE]
    dots = "..." if len(value) > PREVIEW_SIZE else ""
    if start.isascii() and all(32 <= byte < 127 for byte in start):
        return f"'{start.decode('ascii')}'{dots}"
    return start.hex() + dots


# Trees and documents.

def dump_tree(directory, str name not None, key=None):
    """A tree's counters, then its entries in order, at most LINES_MAX."""
    with Environment.open(directory, read_only=True, key=key) as env, env.read() as txn:
        view = txn.tree(name.encode())
        for what, count in view.statistics().items():
            yield f"{what}: {count}"
        for index, (entry, value) in enumerate(view.items()):
            if index == LINES_MAX:
                yield f"and {len(view) - LINES_MAX} more"
                return
            shown = entry if isinstance(entry, int) else preview(bytes(entry))
            yield f"  {shown} = {len(value)} bytes {preview(bytes(value[:PREVIEW_SIZE + 1]))}"


def dump_document(directory, str id not None, key=None):
    """The newest row of a document: where it lies, its change vector, and its JSON."""
    with Environment.open(directory, read_only=True, key=key) as env, env.read() as txn:
        yield from document_lines(txn, id.encode())


def document_lines(Transaction owner not None, bytes id not None):
    """Return lines about a document's row, or each version if it is in conflict, and one line for each extension."""
    cdef DocumentTables tables
    cdef IndexEntry entry
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t key_size = 0
    cdef int count = 1
    cdef int code = OK if 0 < len(id) <= ID_SIZE_MAX else E_NOT_FOUND
    if code == OK:
        code = tables_open(owner.txn, 0, &tables)
    if code == OK:
        key_size = tables_key(&tables, <const uint8_t*><const char*>id, len(id), key)
        code = table_find(&tables.items, INDEX_ID, key, key_size, &entry)
        etags[0] = entry.row_id
    if code == OK and (<Cover*>entry.cover).kind == ITEM_CONFLICT:
        code = conflict_read(&tables, key, key_size, etags, &count)
    if code == E_NOT_FOUND:
        raise NotFound(f"there is no document '{id.decode('utf-8', 'replace')}'")
    if code != OK:
        raise_error(&owner.txn.error)
    lines = [line for index in range(count) for line in row_lines(owner, &tables, etags[index])]
    return lines + extension_lines(&tables, key, key_size)


cdef list extension_lines(DocumentTables* tables, const uint8_t* key, size_t key_size):
    cdef ExtensionWalk walk
    cdef uint8_t kind
    cdef list lines = []
    for kind in range(ITEM_REVISION, ITEM_KINDS):
        extension_walk(&walk, tables, kind, key, key_size, NULL, 0)
        while KINDS[kind].owned and extension_next(&walk) == OK:
            name = walk.item.name[:walk.item.name_size]
            lines.append(f"{name_of(kind):15}row {walk.item.etag}, {walk.item.body_size} bytes, name {name!r}")
    if tables.items.txn.error.code != OK:
        raise_error(&tables.items.txn.error)
    return lines


cdef list row_lines(Transaction owner, DocumentTables* tables, uint64_t etag):
    cdef Value row
    cdef Item item
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef char modified[TIMESTAMP_TEXT_SIZE]
    cdef size_t flags_size = 0
    cdef const char* flags
    cdef int count
    cdef int code = tree_get64(&tables.items.rows, etag, &row)
    if code == OK:
        code = item_decode(owner.txn, etag, &row, &item)
    if code != OK:
        error_set(&owner.txn.error, code, b"row %llu is missing", <unsigned long long>etag)
        raise_error(&owner.txn.error)
    timestamp_format(item.header.last_modified, modified)
    count = item_vector(tables, &item, vector)
    flags = flags_words(item.header.flags, &flags_size)
    kind = kind_traits(item.header.kind).name.decode()
    if item.header.kind == ITEM_CONFLICT:
        kind += " in conflict" if item.body_size else " in conflict, a deletion"
    lines = [
        f"id             {item.id[:item.header.id_size].decode('utf-8', 'replace')}",
        f"kind           {kind}",
        f"row            {etag}, page {row.page}, {row.size} bytes",
        f"change vector  {vector_text[:vector_format(vector, count, vector_text)].decode()}",
        f"collection     {item.header.collection}",
        f"last modified  {modified[:TIMESTAMP_TEXT_SIZE].decode()}",
        f"transaction    {item.header.user_txn}",
    ]
    if flags_size:
        lines.append(f"flags          {flags[:flags_size].decode()}")
    if item.body_size != 0:
        lines.append(json_text(item.body, item.body_size))
    return lines


cdef str json_text(const uint8_t* body, size_t size):
    """A blittable document as JSON, after checking it."""
    cdef Output output
    cdef MetadataOverlay overlay
    cdef ErrorDetail error
    cdef int code
    error_clear(&error)
    memset(&overlay, 0, sizeof(overlay))
    code = blittable_validate(body, size, &error)
    if code != OK:
        raise_error(&error)
    output_init(&output, 0)
    try:
        code = json_write_document(&output, body, size, &overlay)
        if code != OK:
            error_set(&error, code, "the document cannot be written as JSON")
            raise_error(&error)
        return (<const char*>output.data)[:output.size].decode("utf-8", "replace")
    finally:
        output_release(&output)
