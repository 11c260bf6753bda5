"""Explains a commit that has failed because its folder was deleted or replaced.

The engine looks at its files only after the sync of a commit, so that the check is valid for all that it has written.
The first commit after a replacement is thus already in the former folder, and its outcome there is not known.
"""

from __future__ import annotations

from pynori_core.base import EngineError

from pynori.errors import PynoriError, UnknownOutcome, WritesStopped, from_engine
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.runtime.system import host

_ADVICE = "Close the database, and open the path again."


def from_commit(error: EngineError, folder: BoundFolder | None) -> PynoriError:
    """Return the error that stands for the engine's failure of a commit."""
    failure = from_engine(error)
    if folder is None or not isinstance(failure, UnknownOutcome | WritesStopped):
        return failure
    if folder.is_deleted:
        event = f"the folder {folder.location} was deleted while it was open"
    elif folder.is_replaced:
        fate = "deleted or moved" if host.IS_MACOS else "moved"  # APFS does not show that an open folder is deleted.
        event = f"the folder {folder.location} was {fate} while it was open, and another has taken its name"
    else:
        return failure
    if isinstance(failure, WritesStopped):
        return WritesStopped(f"{event}. Nothing was written. {_ADVICE}")
    if folder.is_deleted:
        return UnknownOutcome(f"{event}. This write is lost, unless its files were moved elsewhere first. {_ADVICE}")
    return UnknownOutcome(f"{event}. This write is not in the new folder, but may be in the moved one. {_ADVICE}")
