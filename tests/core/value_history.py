"""A history for the crash tests in which value indexes are defined, built and dropped between writes."""

import json
import random
from contextlib import closing

from pynori_core.documents import DocumentSnapshot
from pynori_core.encoding import Document
from pynori_core.values import Find, Run, define_batch, drop_batch, stored_indexes

from pynori.documents.finds import ColumnReading
from pynori.documents.value_indexes import IndexState, StoredIndex
from tests.core.crash_history import DocumentWorld


class ValueWorld(DocumentWorld):
    """The indexes are not in its states. The deep check of a recovered disk compares each with the documents."""

    kinds = (*DocumentWorld.kinds, "define", "build", "drop")
    weights = (*DocumentWorld.weights, 10, 8, 1)
    sequence_kinds = ("overwrite", "delete", "move", "define", "build", "drop", "checkpoint", "close")

    def indexes(self) -> list[StoredIndex]:
        with closing(DocumentSnapshot(self.store)) as snapshot:
            return list(map(StoredIndex._make, stored_indexes(snapshot)))

    def step_define(self, dice: random.Random) -> None:
        collection = dice.choice((b"users", b"orders"))
        names = dice.sample(("serial", "last", "text"), dice.choice((1, 2)))
        order = [[[name], ColumnReading.JSON, False, dice.random() < 0.5, None] for name in names]
        plan = Document.from_json(json.dumps({"Branches": [[]], "Order": order, "Take": 1}))
        with closing(DocumentSnapshot(self.store)) as snapshot:
            columns = Find(snapshot, collection, plan).wanted_columns
        if columns:
            self.execute(define_batch(collection, columns), self.state)
        else:
            self.step_put(dice)

    def step_build(self, dice: random.Random) -> None:
        """Read the entries of an index, and add them after a write that may outdate some."""
        unbuilt = [index for index in self.indexes() if index.state == IndexState.BUILDING]
        if not unbuilt:
            self.step_define(dice)
            return
        run = Run(unbuilt[0].collection_key, unbuilt[0].number)
        with closing(DocumentSnapshot(self.store)) as snapshot:
            while run.extend(snapshot):
                pass
        self.step_batch(dice)
        while (batch := run.next_batch()) is not None:
            self.execute(batch, self.state)

    def step_drop(self, dice: random.Random) -> None:
        if indexes := self.indexes():
            index = dice.choice(indexes)
            self.execute(drop_batch(index.collection_key, index.number), self.state)
        else:
            self.step_define(dice)
