"""Divides the seeds of a simulation between the suite and `ci/test -m long`."""

from collections.abc import Iterable

import pytest


def sampled(cases: Iterable[int], in_suite: int) -> list[object]:
    """Parameters of a test, of which all but the first `in_suite` have the mark `long`."""
    return [case if at < in_suite else pytest.param(case, marks=pytest.mark.long) for at, case in enumerate(cases)]
