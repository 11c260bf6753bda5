"""A missing library is reported with the command that installs it."""

import sys

import pytest

from pynori.errors import BadRequest
from pynori.runtime.system.extras import require_extra


def test_a_missing_library_names_its_extra(monkeypatch):
    """One missing library of an extra is enough, and other extras are not concerned."""
    monkeypatch.setitem(sys.modules, "nacl", None)
    require_extra("cloud", "Object storage")
    with pytest.raises(BadRequest, match=r"Encryption needs .* pip install 'pynori\[security\]'"):
        require_extra("security", "Encryption")
