"""The checks of a rename that read all documents of a collection, in every shard."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from hashlib import blake2b
from typing import Final

from pynori import limits
from pynori.documents.numbers import id_prefix
from pynori.documents.unique_rules import UniqueRule, value_under
from pynori.errors import InvalidArgument
from pynori.parts.collections.contents import Cursor, Row, Shard, duplicate_error
from pynori.text.filters import lower

# In lower case, and with the suffix that chooses a shard.
_GENERATED_FORM: Final = re.compile(r"(?P<number>\d+)-(?P<node>[a-z]{1,4})(\$.*)?")
_ETAG_DIGIT_COUNT: Final = 19  # of the number in an id that the writer has completed
_FIRST_NODE: Final = "a"


async def _rows_of(shards: Sequence[Shard], collection: str, has_json: bool) -> AsyncIterator[Row]:
    for shard in shards:
        cursor: Cursor | None = Cursor()
        while cursor is not None:
            page = await shard.page(collection, cursor, limits.BY_QUERY_BATCH, has_json)
            cursor = page.end if page.is_full else None
            for row in page.rows:
                yield row


async def refuse_chosen_keys(shards: Sequence[Shard], old_name: str, new_name: str) -> None:
    """Refuse ids that consist of the old prefix and a key that the program has chosen, and may use again."""
    prefix = lower(id_prefix(old_name))
    last_number = max([await shard.last_number(prefix[:-1]) for shard in shards])
    async for row in _rows_of(shards, old_name, has_json=False):
        id = lower(row.id)
        if id.startswith(prefix) and not _may_be_generated(id.rpartition("/")[2], last_number):
            raise InvalidArgument(
                f"rename() keeps the ids, so keys such as '{row.id[len(prefix) :]}' would not find '{row.id}' in "
                f"'{new_name}', and a put would create a second document. If your programs use only full ids, pass "
                "full_ids=True."
            )


def _may_be_generated(key: str, last_number: int) -> bool:
    """An import brings the ids of another database without its count, and those usually name its first node."""
    if (form := _GENERATED_FORM.fullmatch(key)) is None:
        return False
    digits = form["number"]
    return form["node"] == _FIRST_NODE or len(digits) == _ETAG_DIGIT_COUNT or int(digits) <= last_number


async def refuse_duplicates(shards: Sequence[Shard], rule: UniqueRule) -> None:
    """Raise DuplicateValue if two documents break a rule. The writer of a shard knows only its own."""
    owners: dict[bytes, str] = {}  # by the digests of their values
    async for row in _rows_of(shards, rule.collection, has_json=True):
        if (value := value_under(rule, row.json)) is not None:
            owner = owners.setdefault(blake2b(value, digest_size=16).digest(), row.id)
            if lower(owner) != lower(row.id):
                raise duplicate_error(rule, owner, row.id)
