"""A native automaton finds the terms that the JavaScript engine finds, and declines what that engine refuses."""

import json
import random

from pynori_core.index import IndexStore
from pynori_core.plans import NotNative, Plan

from pynori.errors import JavaScriptError
from pynori.js.bridge import call_all, document_input
from pynori.js.scripts import Scripts
from pynori.queries.match.automata import automaton_of
from pynori.queries.scripts import FINDER

LETTERS = [*"aaabbAB1_ -.\n\t]^", "é", "É", "\u017f", "\u212a", "k", "s", "😀", "\u2028", "\u00a0", "\ufeff"]
ATOMS = [*"aabAk1. -", "[ab]", "[^a]", "[A-k]", "[^A-Z1]", "[a-]", "[^]", "[]", r"[\d\]]", r"[^\W]", r"[\w-a]", "[b-a]"]
ATOMS += [r"\d", r"\w", r"\W", r"\s", r"\S", r"\.", r"\^", r"\-"]
ODD = [*"^$|)(*{}]\\", r"\b", r"\1", "(?=a)", "()"]
QUANTIFIERS = [""] * 12 + ["*", "+", "?", "*?", "{2}", "{0,2}", "{2,}", "{0,}", "{1,3}?", "{2,1}", "{0}", "**", "{,2}"]


def expression(dice, depth):
    def atom():
        if depth and dice.random() < 0.2:
            return f"{dice.choice(['(', '(?:'])}{expression(dice, depth - 1)})"
        return dice.choice(ODD if dice.random() < 0.02 else ATOMS)

    def alternative():
        text = "".join(atom() + dice.choice(QUANTIFIERS) for _ in range(dice.choice([0, 1, 2, 2, 3, 3, 4])))
        return dice.choice(["", "^"]) + text + dice.choice(["", "$"]) if depth == 2 else text

    return "|".join(alternative() for _ in range(dice.choice([1, 1, 1, 2])))


def test_random_expressions_fit_the_same_terms():
    dice, scripts, compared = random.Random(1), Scripts(), 0
    texts = list({"".join(dice.choices(LETTERS, k=dice.randrange(5))): None for _ in range(250)})
    with IndexStore.create(None) as store:
        with store.write() as writer:
            field = writer.field("text", exact=True)
            for number, text in enumerate([*texts, None]):
                writer.put(str(number), [{field: text}])
        plan = Plan(("pattern", field, "pattern", lambda pattern: automaton_of(False, pattern)), None)
        with store.read() as snapshot:
            for _ in range(1_200):
                pattern = dice.choice(["", "(?i)"]) + expression(dice, 2)
                try:
                    found = snapshot.documents(plan.matches(snapshot, {"pattern": pattern}))
                except NotNative:
                    continue
                arguments = json.dumps({"pattern": pattern, "texts": texts}).encode()
                (outcome,) = call_all(scripts, FINDER, [document_input(b"{}", None, arguments)], lambda id: None)
                assert not isinstance(outcome, JavaScriptError), pattern
                expected = {text for text, fits in zip(texts, json.loads(bytes(outcome.value)), strict=True) if fits}
                assert {texts[int(id)] for id in found} == expected, pattern
                compared += 1
    scripts.close()
    assert compared > 400
