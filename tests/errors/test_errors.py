"""The tree of errors: each with a wire name, a status and a code; the engine's errors all have one of ours."""

import errno
import os
from types import SimpleNamespace

import pytest
from pynori_core import base as engine
from pynori_core.writer import refusal_name

from pynori import __version__, errors, limits


def subclasses(kind: type) -> list[type]:
    return [each for child in kind.__subclasses__() for each in (child, *subclasses(child))]


def test_every_error_has_its_own_code() -> None:
    """Codes are stable names: no two classes share one, and each wire name is a full .NET type name.

    What no client has a class for has a name under "Pynori.": clients raise their general exception for it.
    """
    found: dict[str, str] = {}
    for kind in set(subclasses(errors.PynoriError)):  # A class with two bases is listed twice.
        assert kind.code not in found, f"{kind.__name__} and {found.get(kind.code)} are both {kind.code}"
        found[kind.code] = kind.__name__
        assert kind.wire_name.startswith(("Raven.Client.Exceptions.", "Raven.Server.", "System.", "Pynori."))
        assert kind.__doc__
        assert kind.status in (400, 401, 403, 408, 409, 410, 412, 413, 415, 429, 500, 503, 507)


@pytest.mark.parametrize("kind", subclasses(engine.EngineError), ids=lambda kind: kind.__name__)
def test_engine_errors_become_ours(kind: type[engine.EngineError]) -> None:
    """Each of the engine's errors has one of ours with the same words, and stays attached as its cause."""
    original = kind("page 41")
    ours = errors.from_engine(original)
    advice = ". In Python, see db.conflict() and db.resolve_conflict()." if kind is engine.ConflictError else ""
    assert str(ours) == "page 41" + advice and ours.__cause__ is original
    assert (type(ours) is errors.InternalError) == (kind is engine.InvariantError)


def test_a_full_disk_is_recognized_by_the_number_of_its_cause_and_not_by_words() -> None:
    assert errors.lacks_space(errors.from_engine(engine.Poisoned("no more writes", 0, errno.EDQUOT)))
    assert not errors.lacks_space(errors.StorageFailed(f"the file '{os.strerror(errno.ENOSPC)}' is damaged"))


def test_known_names_and_statuses() -> None:
    """The ones that clients decide by: name and status as the protocol has them."""
    expected = {
        errors.ConcurrencyError("x"): ("ConcurrencyException", 409),
        errors.DocumentConflict("x"): ("DocumentConflictException", 409),
        errors.DatabaseDoesNotExist("x"): ("DatabaseDoesNotExistException", 503),
        errors.DatabaseDisabled("x"): ("DatabaseDisabledException", 503),
        errors.IndexDoesNotExist("x"): ("IndexDoesNotExistException", 500),
        errors.RequestTimeout("x"): ("TimeoutException", 408),
        errors.TimeoutExpired("x"): ("RavenTimeoutException", 500),
        errors.OutcomeNotKnown("x"): ("TimeoutException", 500),
        errors.BulkInsertAborted("x"): ("BulkInsertAbortedException", 500),
    }
    for error, (name, status) in expected.items():
        assert (error.wire_name.rpartition(".")[2], error.status) == (name, status)
    assert isinstance(errors.RequestTimeout("x"), TimeoutError)


def test_limits_contradict_each_other_nowhere(monkeypatch: pytest.MonkeyPatch) -> None:
    """The inequalities hold, and breaking one is noticed by name."""
    limits.check()
    monkeypatch.setattr(limits, "DOCUMENT_SIZE_BYTES_MAX", limits.BATCH_SIZE_BYTES_MAX + 1)
    with pytest.raises(AssertionError, match="a document fits a batch"):
        limits.check()


def test_version_is_the_packages_version() -> None:
    """The version that the program tells is the one that it is installed under."""
    from pathlib import Path

    text = (Path(__file__).resolve().parents[2] / "pyproject.toml").read_text()
    assert f'version = "{__version__}"' in text


def test_errors_are_pickled_and_printed_under_their_public_module() -> None:
    assert errors.DuplicateValue.__module__ == errors.UnknownFieldWarning.__module__ == "pynori.errors"


def test_refusals_keep_the_numbers_of_the_writer() -> None:
    refusals = [
        (number, refusal_name(SimpleNamespace(refusal=number)), kind) for number, kind in errors.REFUSALS.items()
    ]
    assert refusals == [
        (1, "no_document", errors.DocumentDoesNotExist),
        (10, "counter_overflow", errors.CounterOverflow),
        (11, "no_attachment", errors.AttachmentDoesNotExist),
        (12, "counter_moved", errors.CounterMoved),
        (13, "no_revision", errors.OperationFailed),
        (21, "unknown_rule", errors.ShardMoved),
        (30, "spelling", errors.KeyCollision),
        (31, "hidden", errors.HiddenValue),
    ]
