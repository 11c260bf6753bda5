// Functions of patches and projections over counters, attachments and archiving. engine.py loads this file into the
// contexts of programs that name one of them; documents/script_extensions.py answers and carries out what they note.
(function (prelude) {
'use strict';
const { keyOf, owner, ask, order, state } = prelude;

// The id of a document and the name of something that it carries.
function place(usage, document, name) {
  const id = owner(document, usage);
  if (typeof name !== 'string' || name.trim() === '') throw new TypeError(`${usage}: 'name' must be a non-empty string`);
  return [id, name];
}

// ---- counters

// What this call has done to a counter: whether it was deleted, and what was added since; null: nothing.
function changesOf(id, name) {
  const key = `counter\n${keyOf(id)}\n${keyOf(name)}`;
  if (!state().has(key)) state().set(key, { deleted: false, added: null });
  return state().get(key);
}

function counter(document, name) {
  const at = place('counter(doc, name)', document, name);
  const { deleted, added } = changesOf(...at);
  const before = deleted ? null : ask('counter', ...at);
  return added === null ? before : (before ?? 0) + added;
}

function counterRaw(document, name) {
  return ask('counterRaw', ...place('counterRaw(doc, name)', document, name)) ?? {};
}

function incrementCounter(document, name, value) {
  const usage = 'incrementCounter(doc, name, value)';
  const at = place(usage, document, name);
  if (arguments.length < 3) value = 1;
  if (!Number.isFinite(value)) throw new TypeError(`${usage}: 'value' must be a number`);
  order('incrementCounter', ...at, Math.trunc(value));
  changesOf(...at).added += Math.trunc(value);
  return true;
}

function deleteCounter(document, name) {
  const at = place('deleteCounter(doc, name)', document, name);
  order('deleteCounter', ...at);
  Object.assign(changesOf(...at), { deleted: true, added: null });
  return true;
}

// ---- attachments

const attachmentKey = (id, name) => `attachment\n${keyOf(id)}\n${keyOf(name)}`;

function attachments(document, name) {
  const at = place('attachments(doc, name)', document, name);
  return {
    delete() {
      order('deleteAttachment', ...at);
      state().set(attachmentKey(...at), false);
    },
    // Whether there was something to copy.
    copyFrom(source, sourceName) {
      const from = place('attachments(doc, name).copyFrom(doc, name)', source, sourceName);
      order('copyAttachment', ...at, ...from);
      const exists = state().get(attachmentKey(...from)) ?? ask('hasAttachment', ...from);
      if (exists) state().set(attachmentKey(...at), true);
      return exists;
    },
  };
}

// ---- archiving

const archived = Object.freeze({
  archiveAt(document, time) {
    if (typeof time !== 'string' && !(time instanceof Date && !isNaN(time)))
      throw new TypeError("archived.archiveAt(doc, timestamp): 'timestamp' must be a string or a valid Date");
    const metadata = getMetadata(document);
    const isArchived = metadata['@archived'] === true && metadata['@flags']?.includes('Archived');
    if (!isArchived) metadata['@archive-at'] = time;
  },
  unarchive(document) {
    delete getMetadata(document)['@archived'];
  },
});

return { counter, counterRaw, incrementCounter, deleteCounter, attachments, archived };
})
