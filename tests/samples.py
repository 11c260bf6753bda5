"""Divides the cases of a slow test, such as a simulation's seeds, between the suite and `ci/test -m long`."""

from collections.abc import Iterable

import pytest


def sampled(cases: Iterable[object], in_suite: int) -> list[object]:
    """Parameters of a test, of which all but the first `in_suite` have the mark `long`. A tuple has several."""
    return [
        pytest.param(*(case if isinstance(case, tuple) else (case,)), marks=pytest.mark.long if at >= in_suite else ())
        for at, case in enumerate(cases)
    ]
