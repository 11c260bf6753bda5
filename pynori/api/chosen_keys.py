"""Tells the catalog that a program uses keys such as `12-C`, which nothing in an id separates from generated ones.

A rename takes the keys of its documents away. It needs no confirmation for generated ids, which a put returns in full,
so it has to know whether the ids of that form are all generated.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from pynori import limits
from pynori.api.backend import Backend
from pynori.documents.catalog import CatalogChange
from pynori.errors import OperationFailed


@dataclass(frozen=True)
class ChosenKeys:
    """A declaration that waits among those of a program, and is stored before its next write of the collection."""

    collection: str

    def store(self, backend: Backend) -> None:
        """Raise OperationFailed, or the error of the change, unless the catalog has it afterwards."""
        for _ in range(limits.UPDATE_TRIES_MAX):  # Another program may change the entry first.
            classes = backend.catalog(self.collection).entry(self.collection).classes
            if classes.has_chosen_keys:
                return
            wanted = replace(classes, has_chosen_keys=True)
            backend.change_catalog(CatalogChange(self.collection, classes=wanted, replaced_classes=classes))
        raise OperationFailed(f"the catalog has not recorded that '{self.collection}' has chosen keys. Try again.")
