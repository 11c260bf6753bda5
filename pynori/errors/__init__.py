"""Every error that a user can meet: a class with a name on the wire, a stable code and an HTTP status.

Clients read the wire name: its last segment is the exception that they raise. Programs that know Pynori read `code`.
Whoever raises an error states only the message. `translation.py` turns errors of the engine (`pynori_core.base`) into
these, where they leave a database.

PynoriError
├── BadRequest ─ InvalidArgument, InvalidJson, InvalidQuery, InvalidName, RouteNotFound, LimitExceeded, ...
├── Conflict ─ ConcurrencyError, PreconditionFailed, DocumentConflict, ClusterTransactionConcurrency, AlreadyExists
├── Unavailable ─ DatabaseDoesNotExist, DatabaseNotRelevant, DatabaseDisabled, WritesStopped, NoLeader, Overloaded, ...
├── RequestTimeout ─ TimeoutExpired, IndexIsStale, OutcomeNotKnown     also a TimeoutError
├── Forbidden
├── ProtocolMismatch
├── OperationFailed ─ IndexDoesNotExist, SubscriptionDoesNotExist, JavaScriptError, CompilationError, ...
└── StorageFailed ─ DiskFull, UnknownOutcome, Corrupt, UnsafeFilesystem
"""

from pynori.errors import classes
from pynori.errors.classes import *  # noqa: F403
from pynori.errors.translation import DAMAGE_LISTENERS as DAMAGE_LISTENERS
from pynori.errors.translation import REFUSALS as REFUSALS
from pynori.errors.translation import engine_errors as engine_errors
from pynori.errors.translation import from_engine as from_engine
from pynori.errors.translation import lacks_space as lacks_space
from pynori.errors.translation import unique_container_error as unique_container_error
from pynori.errors.translation import with_our_errors as with_our_errors

# Tracebacks and pickles name the public module, and not the file that defines the classes.
for _member in vars(classes).values():
    if isinstance(_member, type) and _member.__module__ == classes.__name__:
        _member.__module__ = __name__
