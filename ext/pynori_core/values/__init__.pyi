"""Value indexes, and the finds that use them. A collection is named by its key, which is its name in lower case."""

from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore, StoredDocument
from pynori_core.encoding import Document
from pynori_core.storage import ReadTxn, WriteTxn

def hour_now() -> int:
    """Return the present time as the use of an index is recorded, in hours."""

def stored_indexes(
    snapshot: DocumentSnapshot, collection_key: bytes = b""
) -> list[tuple[bytes, int, bytes, int, int, int]]:
    """Return the collection, number, columns, state, rule and hour of last use of each index, or of one collection."""

def encode_columns(descriptions: Document) -> bytes:
    """Return the stored form of the `Columns` of an object, which are as in a plan. Raises ValueError."""

def define_batch(collection_key: bytes, columns: bytes) -> Batch:
    """Return the batch that defines an index, which has then to be built."""

def touch_batch(collection_key: bytes, number: int, hour: int) -> Batch:
    """Return the batch that records when an index was last used."""

def drop_batch(collection_key: bytes, number: int) -> Batch:
    """Return a batch that deletes some entries of an index, and its record with the last of them."""

def check_value_indexes(owner: ReadTxn | WriteTxn) -> list[str]:
    """Return the findings about the value indexes of the database in a transaction's environment."""

class Run:
    """The sorted entries of the next documents that an index lacks."""

    def __init__(self, collection_key: bytes, number: int) -> None: ...
    def extend(self, snapshot: DocumentSnapshot) -> bool:
        """Read some more documents of a snapshot that has the index, and return whether to call this again."""
    def next_batch(self) -> Batch | None:
        """Return the next batch for the writer, or None after the last. Each must be written before the next."""

class Find:
    """One find on a snapshot. Raises ValueError if its plan (`pynori/documents/finds.py`) is malformed."""

    def __init__(self, snapshot: DocumentSnapshot, collection_key: bytes, plan: Document) -> None: ...
    @property
    def wanted_columns(self) -> bytes:
        """The columns of an index that would serve it better than those that exist, or no bytes."""
    @property
    def idle_number(self) -> int:
        """The number of an index that it uses and whose last recorded use is not recent, or 0."""
    def index_numbers(self) -> list[int]:
        """Return the number of the index that each branch reads, or no numbers if it scans."""
    @property
    def total(self) -> int: ...
    def step(self) -> bool:
        """Do a bounded amount of work, and return whether to call this again."""
    def ids(self) -> list[str]:
        """Return the ids of the results of a finished find, in order."""
    @property
    def row_count(self) -> int:
        """The number of results of a finished find."""
    def documents(self, skip: int = 0) -> list[StoredDocument]:
        """Return the results themselves, without the first `skip`."""
    def sort_keys(self) -> list[bytes]:
        """Return a key for each of those, by which the results of several shards are merged."""

NEVER_DUE: int

def schedule_fill_batch() -> Batch: ...
def due_documents(
    snapshot: DocumentSnapshot, by_ttl: bool, after: bytes, until_ticks: int, count_max: int
) -> list[tuple[bytes, StoredDocument]]: ...

class ScheduleReader:
    def __init__(self, store: DocumentStore) -> None: ...
    def first_ticks(self, is_configured: bool) -> int: ...
    def needs_fill(self) -> bool: ...
