"""A snapshot of a database whose files another process has open.

That process, the folder's *holder*, keeps the real snapshot for one connection (`Guest` in `holder.py`). This class
forwards each read over that connection, and fetches scans in pages. The snapshot cannot move to another holder, so its
reads raise DatabaseClosed once its holder has ended.
"""

from __future__ import annotations

import threading
from collections.abc import Generator
from typing import Any

import msgspec

from pynori.api.records import ReceivedDocument, ReceivedItem
from pynori.embed.channel import Channel
from pynori.errors import DatabaseClosed

ENDED = "the snapshot is closed, the holder of the folder has exited, or the snapshot was opened before a fork"


class JoinedSnapshot:
    """Offers the methods of the engine's DocumentSnapshot.

    `channel` is a connection that only this object uses, and on which `begin_snapshot` has been called.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._turn = threading.Lock()

    def close(self) -> None:
        with self._turn:
            self._channel.close()

    def _call(self, name: str, *arguments: object) -> Any:
        try:
            with self._turn:
                return self._channel.call(name, *arguments)
        except OSError as error:
            raise DatabaseClosed(ENDED) from error

    def _document(self, name: str, id: str, keywords: dict[str, Any]) -> ReceivedDocument | None:
        fields = self._call("of_snapshot", name, [id], keywords)
        return None if fields is None else ReceivedDocument(*fields)

    def get(self, id: str, **keywords: Any) -> ReceivedDocument | None:
        return self._document("get", id, keywords)

    def head(self, id: str, **keywords: Any) -> ReceivedDocument | None:
        return self._document("head", id, keywords)

    def counts(self) -> tuple[int, int, int]:
        return msgspec.convert(self._call("of_snapshot", "counts", [], {}), tuple[int, int, int])

    def collections(self) -> list[tuple[str, int, int, int]]:
        return [tuple(row) for row in self._call("of_snapshot", "collections", [], {})]

    def conflicted_collections(self) -> dict[str, str]:
        return dict(self._call("of_snapshot", "conflicted_collections", [], {}))

    def by_prefix(self, prefix: str, **keywords: Any) -> Generator[ReceivedDocument]:
        return self._scan(ReceivedDocument, "by_prefix", [prefix], keywords)

    def recent(self, **keywords: Any) -> Generator[ReceivedDocument]:
        return self._scan(ReceivedDocument, "recent", [], keywords)

    def of_collection(self, collection: str, **keywords: Any) -> Generator[ReceivedDocument]:
        return self._scan(ReceivedDocument, "of_collection", [collection], keywords)

    def items_since(self, etag: int, **keywords: Any) -> Generator[ReceivedDocument]:
        return self._scan(ReceivedItem, "items_since", [etag], keywords)

    def _scan(
        self, kind: type[ReceivedDocument], name: str, arguments: list[Any], keywords: dict[str, Any]
    ) -> Generator[ReceivedDocument]:
        return self._items(kind, self._call("begin_scan", name, arguments, keywords))

    def _items(self, kind: type[ReceivedDocument], number: int) -> Generator[ReceivedDocument]:
        """Yield the items of the holder's scan with this number, a page at a time.

        If only the scan refers to this snapshot, dropping the scan closes the channel and so ends the snapshot.
        """
        while page := self._call("scan_on", number):
            for fields in page:
                if self._channel.is_closed:
                    raise DatabaseClosed(ENDED)
                yield kind(*fields)
