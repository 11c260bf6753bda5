"""A stateful generator that changes a class between its steps, and compares a collection with a plain model.

The model is a dict of stored documents. `Version.read` says what each means for one version of the class, without
Pynori's mapping. Older versions go on writing, so documents have every mixture of names.
"""

import dataclasses
import itertools
import operator
import random
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, replace
from decimal import Decimal
from functools import cached_property, reduce
from typing import Annotated, Any, Optional

import attrs
import msgspec
import pyarrow
import pydantic
import pytest

import pynori
from pynori.errors import DocumentDoesNotFit, DuplicateValue, InvalidArgument
from tests.api.rules import with_forced_rules

LIBRARIES = ["dataclass", "attrs", "msgspec", "pydantic", "aliases"]
REQUIRED = msgspec.NODEFAULT
VALUES = {
    int: list(range(8)),
    str: ["ash", "elm", "oak", None],
    Decimal: [Decimal("19.90"), Decimal("1234567890123456.78"), Decimal("1234567890123456.79")],
}
decode_exactly = msgspec.json.Decoder(float_hook=Decimal).decode


class Misfit(Exception):
    """The model cannot read a document."""


@dataclass(frozen=True)
class Slot:
    """A field, with its current name first."""

    names: tuple[str, ...]
    kind: Any  # a key of VALUES, or the `Version` of a nested class
    default: Any = REQUIRED
    is_list: bool = False

    @property
    def name(self):
        return self.names[0]

    @property
    def is_nested(self):
        return isinstance(self.kind, Version)

    def draw(self, rand):
        if self.is_list:
            return [self.kind.draw(rand) for _ in range(rand.randrange(3))]
        return self.kind.draw(rand) if self.is_nested else rand.choice(VALUES[self.kind])

    def read(self, document):
        value = next((document[name] for name in self.names if name in document), self.default)
        if value is REQUIRED or value == "broken" or self.hides_value(document):
            raise Misfit
        if self.is_list:
            return list(map(self.kind.read, value))
        return self.kind.read(value) if self.is_nested else value

    def hides_value(self, document):
        shown, *others = [document[name] for name in self.names if name in document] or [None]
        return any(value not in (None, shown) for value in others)

    def write(self, document, value):
        for name in self.names:
            document.pop(name, None)
        document[self.name] = value

    def annotation(self, library):
        kind = self.kind.cls if self.is_nested else self.kind
        kind = list[kind] if self.is_list else kind
        if self.names[1:] and library != "aliases":
            kind = Annotated[kind, pynori.Formerly(*self.names[1:])]
        return Optional[kind] if self.kind is str else kind  # noqa: UP045


@dataclass(frozen=True)
class Version:
    library: str
    slots: tuple[Slot, ...]

    def draw(self, rand):
        return {slot.name: slot.draw(rand) for slot in self.slots}

    def read(self, document):
        return {slot.name: slot.read(document) for slot in self.slots}

    @cached_property
    def cls(self):
        kinds = {slot.name: slot.annotation(self.library) for slot in self.slots}
        body = {slot.name: slot.default for slot in self.slots if slot.default is not REQUIRED}
        if self.library == "aliases":
            for slot in self.slots:
                choices = pydantic.AliasChoices(*slot.names)
                body[slot.name] = pydantic.Field(body.get(slot.name, ...), validation_alias=choices)
        body |= {"__annotations__": kinds, "__module__": __name__}
        if self.library == "msgspec":
            return type(msgspec.Struct)("Row", (msgspec.Struct,), body, kw_only=True)
        if self.library in ("pydantic", "aliases"):
            return type("Row", (pydantic.BaseModel,), body)
        decorate = dataclasses.dataclass if self.library == "dataclass" else attrs.define
        return decorate(type("Row", (), body), kw_only=True)

    def changed(self, rand, new_name):
        """Return a version in which a field is added, is renamed, or has another default."""
        slots = list(self.slots)
        position = rand.randrange(len(slots))
        slot = slots[position]
        dice = rand.random()
        if slot.is_nested and dice < 0.5:
            slots[position] = replace(slot, kind=slot.kind.changed(rand, new_name))
        elif dice < 0.15:
            slots.append(Slot((new_name,), int, rand.choice([REQUIRED, 3, 4])))
        elif dice < 0.3:
            slots[position] = replace(slot, default=slot.draw(rand))
        else:
            name = rand.choice([new_name, new_name, slot.name.swapcase(), slot.names[-1]])
            slots[position] = replace(slot, names=tuple(dict.fromkeys((name, *slot.names))))
        return replace(self, slots=tuple(slots))


def as_data(value):
    if isinstance(value, list):
        return list(map(as_data, value))
    if type(value).__name__ != "Row":
        return value
    return {name: as_data(getattr(value, name)) for name in type(value).__annotations__}


def value_at(data, names):
    return reduce(operator.getitem, names, data)


class History:
    """One collection and its model. Each method whose name begins with `step_` is a possible step."""

    def __init__(self, db, seed):
        self.db = db
        self.rand = random.Random(seed)
        self.numbers = itertools.count()
        self.dicts = db.collection(f"Rows{seed}")
        self.stored = {}
        library = LIBRARIES[seed % len(LIBRARIES)]
        part = Version(library, (Slot(("size",), int), Slot(("tag",), str, "ash")))
        scalars = Slot(("code",), int), Slot(("hits",), int, 0), Slot(("word",), str, "elm"), Slot(("cost",), Decimal)
        self.versions = [Version(library, (*scalars, Slot(("box",), part), Slot(("lines",), part, is_list=True)))]

    def run(self, step_count):
        steps = [name for name in dir(self) if name.startswith("step_")] + ["step_put", "step_change_class"] * 2
        for name in ["step_put"] * 6 + self.rand.choices(steps, k=step_count):
            print(name)
            getattr(self, name)()
            self.check_stored()

    @property
    def version(self):
        return self.versions[-1]

    @property
    def rows(self):
        return self.db.collection(self.version.cls, self.dicts.name)

    def new_id(self):
        return self.dicts.id_of(next(self.numbers))

    def valid(self, stored=None):
        objects = {}
        for id, document in (self.stored if stored is None else stored).items():
            try:
                objects[id] = self.version.read(document)
            except Misfit:
                continue
        return objects

    def load(self):
        documents = map(decode_exactly, self.dicts.query().texts())
        return {document.pop("@metadata")["@id"]: document for document in documents}

    def check_stored(self):
        """Compare what valid documents mean, and all that invalid ones hold. An update may drop overridden names."""
        actual = self.load()
        assert actual | self.valid(actual) == self.stored | self.valid()
        self.stored = actual

    def draw_field(self):
        slot = self.rand.choice([slot for slot in self.version.slots if not slot.is_list])
        slots = [slot, self.rand.choice(slot.kind.slots)] if slot.is_nested else [slot]
        return [slot.name for slot in slots], slots[-1]

    def draw_condition(self):
        """Return a field expression, and the same as a function of the model's objects."""
        rand = self.rand
        dice = rand.random()
        if dice < 0.15:
            condition, holds = self.draw_condition()
            return ~condition, lambda data: not holds(data)
        if dice < 0.3:
            join = rand.choice([operator.and_, operator.or_])
            conditions, tests = zip(self.draw_condition(), self.draw_condition(), strict=True)
            return join(*conditions), lambda data: join(*(holds(data) for holds in tests))
        if dice < 0.45:
            lines = next(slot for slot in self.version.slots if slot.is_list)
            slot = rand.choice(lines.kind.slots)
            value = slot.draw(rand)
            field = self.rows.fields[lines.name]
            condition = rand.choice([field[slot.name] == value, field.any(lambda line: line[slot.name] == value)])
            return condition, lambda data: any(line[slot.name] == value for line in data[lines.name])
        names, slot = self.draw_field()
        value = slot.draw(rand)
        compare = rand.choice([operator.eq, operator.ne] + ([] if slot.kind is str else [operator.lt, operator.ge]))
        return compare(value_at(self.rows.fields, names), value), lambda data: compare(value_at(data, names), value)

    def draw_selection(self):
        condition, holds = self.draw_condition()
        print(condition)
        return self.rows.where(condition), {id: data for id, data in self.valid().items() if holds(data)}

    def attempt(self, selection, call):
        """Make a call. If that names an invalid document, make it again without such documents."""
        try:
            return call(selection)
        except DocumentDoesNotFit as error:
            id = error.document_id
        assert id in self.stored.keys() - self.valid().keys()
        return call(selection.skip_invalid())

    def step_change_class(self):
        for _ in range(2):
            self.versions.append(self.version.changed(self.rand, f"name{next(self.numbers)}"))
        print(self.version)

    def step_put(self):
        version = self.rand.choice([self.version, *self.versions[-4:]])
        id = self.new_id()
        self.stored[id] = version.draw(self.rand)
        try:
            self.db.collection(version.cls, self.dicts.name).put(self.stored[id], id=id)
        except InvalidArgument as error:  # An old program cannot start any more. One that is running writes this.
            assert version != self.version, error
            self.dicts.put(self.stored[id], id=id)

    def step_put_untidy(self):
        document = self.rand.choice(self.versions).draw(self.rand) | self.version.draw(self.rand)
        for holder in (document, *(value for value in document.values() if isinstance(value, dict))):
            if self.rand.random() < 0.6:
                del holder[self.rand.choice(list(holder))]
        if self.rand.random() < 0.3:
            document[self.version.slots[0].name] = "broken"
        self.stored[self.dicts.put(document, id=self.new_id())] = document

    def step_get(self):
        valid = self.valid()
        for id in self.stored:
            if id in valid:
                assert as_data(self.rows[id]) == valid[id]
            else:
                with pytest.raises(DocumentDoesNotFit, match=id):
                    self.rows.get(id)
        assert set(self.rows.check_schema().errors).isdisjoint(
            id for id in valid if "broken" not in self.stored[id].values()
        )

    def step_frame(self):
        selection, matches = self.draw_selection()
        rows = self.attempt(selection, lambda chosen: chosen.all().to_arrow().to_pylist())
        assert {row["id"]: self.version.read(row) for row in rows} == matches
        assert (selection if len(self.valid()) == len(self.stored) else selection.skip_invalid()).count() == len(
            matches
        )

    def step_write_frame_back(self):
        if not (valid := self.valid()):
            return
        results = self.rows.where().skip_invalid().all()
        cells = results.to_arrow().to_pylist()
        names, slot = self.draw_field()
        row = self.rand.choice(cells)
        self.stored[row["id"]] = valid[row["id"]]
        value = slot.draw(self.rand)
        for data in (row, self.stored[row["id"]]):
            value_at(data, names[:-1])[slot.name] = value
        options = self.rand.choice([{"original": results}, {"overwrite": True}])
        self.rows.put_many(pyarrow.Table.from_pylist(cells), id="id", **options)

    def step_select_and_group(self):
        selection, matches = self.draw_selection()
        names, _ = self.draw_field()
        field = value_at(self.rows.fields, names)
        title = ".".join(names)
        values = {id: value_at(data, names) for id, data in matches.items()}
        rows = self.attempt(selection, lambda chosen: chosen.select(field))
        invalid = self.stored.keys() - self.valid().keys()
        assert {row.id: row[title] for row in rows if row.id not in invalid} == values
        if invalid.intersection(rows.ids):  # They have the field, and count with its stored value.
            selection = selection.skip_invalid()
        groups = self.attempt(selection, lambda chosen: chosen.group_by(field, number=pynori.Count()))
        assert {group[title]: group["number"] for group in groups} == Counter(values.values())

    def step_order(self):
        selection, matches = self.draw_selection()
        names, _ = self.draw_field()
        page = self.attempt(selection.order_by(value_at(self.rows.fields, names)).limit(3), list)
        values = sorted(
            (value_at(data, names) for data in matches.values()), key=lambda value: (value is not None, value)
        )
        assert [value_at(as_data(row), names) for row in page] == values[:3]

    def step_rql_and_search(self):
        names, slot = self.draw_field()
        if slot.kind is Decimal or (value := slot.draw(self.rand)) is None:
            return
        valid = self.valid()
        equal = {id for id, data in valid.items() if value_at(data, names) == value}
        for sign, expected in [("=", equal), ("!=", valid.keys() - equal)]:
            assert valid.keys() & self.rows.query(f"{'.'.join(names)} {sign} $value", value=value).ids == expected
        if slot.kind is str and value != slot.default:
            assert valid.keys() & self.rows.where(value_at(self.rows.fields, names).search(value)).all().ids == equal

    def step_update(self):
        selection, matches = self.draw_selection()
        names, slot = self.draw_field()
        value = slot.draw(self.rand)
        invalid = self.stored.keys() - self.valid().keys()
        self.attempt(selection, lambda chosen: chosen.update({".".join(names): value}))
        for id in invalid:
            with suppress(DocumentDoesNotFit):
                repaired = as_data(self.rows[id])
                slot.write(self.stored[id], value)
                assert repaired == self.valid()[id]
        for id, data in matches.items():
            value_at(data, names[:-1])[slot.name] = value
            self.stored[id] = data

    def step_increment(self):
        if not (valid := self.valid()):
            return
        id = self.rand.choice(sorted(valid))
        slot = self.rand.choice([slot for slot in self.version.slots if slot.kind in (int, Decimal)])
        rows = self.rows
        value = valid[id][slot.name] + 1
        ways = [
            lambda: rows.increment(id, **{slot.name: 1}),
            lambda: rows.update(id, {slot.name: rows.fields[slot.name] + 1}),
            lambda: rows.update(id, lambda row: setattr(row, slot.name, value)),
            lambda: self.db.transaction(lambda session: setattr(session.get(rows, id), slot.name, value)),
        ]
        self.rand.choice(ways)()
        slot.write(self.stored[id], value)
        assert self.dicts[id].keys() & set(slot.names) == {slot.name}

    def step_claim(self):
        selection, matches = self.draw_selection()
        code, hits, *_ = self.version.slots
        token = 100 * next(self.numbers)
        claimed = selection.skip_invalid().order_by(self.rows.fields[code.name]).claim({hits.name: token})
        assert (claimed is None) == (not matches)
        for id in self.dicts.where(self.dicts.fields[hits.name] == token).all().ids:
            assert matches[id][code.name] == min(data[code.name] for data in matches.values())
            hits.write(self.stored[id], token)

    def step_delete(self):
        selection, matches = self.draw_selection()
        code = self.version.slots[0].name
        limit = self.rand.choice([None, 1, 2])
        if limit is not None:
            selection = selection.order_by(self.rows.fields[code]).limit(limit)
        self.attempt(selection, pynori.Selection.delete)
        deleted = self.stored.keys() - self.load().keys()
        assert sorted(matches[id][code] for id in deleted) == sorted(data[code] for data in matches.values())[:limit]
        for id in deleted:
            del self.stored[id]

    def step_unique(self):
        """Declare a unique field on a copy of the valid documents, since the other steps write duplicates."""
        names, _ = self.draw_field()
        slots = [slot for slot in self.version.slots if slot.name == names[0]]
        if slots[0].is_nested:
            names[1] = slots[0].kind.slots[0].name
        owners = defaultdict(list)
        copies = self.db.collection(f"{self.dicts.name}Copy{next(self.numbers)}")
        for id, data in self.valid().items():
            owners[value_at(data, names)].append(copies.put(self.stored[id]))
        owners.pop(None, None)
        rows = with_forced_rules(self.db, self.version.cls, copies.name, unique=[".".join(names)])
        assert sorted(group.ids for group in rows.duplicates()) == sorted(
            sorted(ids) for ids in owners.values() if ids[1:]
        )
        for _ in range(3):
            data = self.version.draw(self.rand)
            ids = owners[value_at(data, names)]
            if not ids or value_at(data, names) is None:
                ids.append(rows.put(data))
                continue
            with pytest.raises(DuplicateValue):
                rows.put(data)
            if len(ids) == 1:
                assert rows.upsert(data, on=".".join(names)) == ids[0]
        self.db.collection(copies.name).drop()
