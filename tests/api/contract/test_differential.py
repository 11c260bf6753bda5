"""Field expressions agree with plain Python on every backend. PYNORI_CASES and PYNORI_SEED choose a longer run."""

import os

from tests.api import differential

CASE_COUNT = int(os.environ.get("PYNORI_CASES", 500))
SEED = int(os.environ.get("PYNORI_SEED", 1))


def test_generated_conditions_agree_with_python(db):
    assert differential.run(db, CASE_COUNT, SEED) == CASE_COUNT
