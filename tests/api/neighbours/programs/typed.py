"""A program that both type checkers accept."""

from dataclasses import dataclass
from typing import Literal, assert_type

import pynori


@dataclass
class Cat:
    lives: int
    embedding: pynori.Vector[Literal[2]]


@dataclass
class Dog:
    name: str


def use(db: pynori.Database) -> float:
    cats = db.collection(Cat)
    key = cats.put(Cat(9, [1, 0]))
    assert_type(cats.where(cats.fields.lives > 1).first(), Cat | None)
    assert_type(db.collection("Cats")[key], pynori.Document)
    pets = db.collection(Cat | Dog, "Pets")
    assert_type(pets[pets.put(Dog("Rex"))], Cat | Dog)
    with db.session() as session:
        assert_type(session.get(Cat, key), Cat | None)
    results = cats.query()
    cats.put_many(results.to_arrow(), id="id", columns=["lives"], original=results)
    return float(cats[key].embedding.sum())


async def use_with_asyncio(db: pynori.AsyncDatabase) -> None:
    assert_type(await db.collection(Cat | Dog, "Pets").get(1), Cat | Dog | None)
