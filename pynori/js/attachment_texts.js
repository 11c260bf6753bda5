// `loadAttachment` and `loadAttachments` of index maps. indexes/attachment_texts.py gives the texts.
(function (prelude) {
'use strict';
const { keyOf, ask } = prelude;

function loadAttachments(document) {
  return attachmentsFor(document).map(listed => ({
    ...listed,
    getContentAsString(encoding = 'utf8') {
      const answer = ask('attachmentText', listed.Hash, listed.Size, String(encoding)) ?? '';
      if (typeof answer !== 'string') throw new Error(`attachment '${listed.Name}': ${answer.error}`);
      return answer;
    },
  }));
}

function loadAttachment(document, name) {
  return typeof name === 'string' && loadAttachments(document).find(each => keyOf(each.Name) === keyOf(name)) || null;
}

return { loadAttachment, loadAttachments };
})
