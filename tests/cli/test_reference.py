"""docs/cli.md says what the commands say."""

from pathlib import Path

from pynori.cli import exit_codes
from pynori.cli.reference import page


def test_the_reference_is_up_to_date() -> None:
    """The page equals what the commands generate, and lists every exit code."""
    written = (Path(__file__).resolve().parents[2] / "docs/cli.md").read_text(encoding="utf-8")
    assert written == page(), "run: python -m pynori.cli.reference > docs/cli.md"
    assert {value for value in vars(exit_codes).values() if isinstance(value, int)} == exit_codes.MEANINGS.keys()
