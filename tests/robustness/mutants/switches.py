"""Rewrites the sources of the engine to hold all planted bugs, of which an environment variable switches on one.

Each function that a mutant changes is compiled as it is and once more for that mutant. A function with the original
name chooses between them. It also records which mutants a process has reached, whether they are on or not.
"""

import re
from collections import defaultdict
from collections.abc import Sequence

from tests.robustness.mutants.builds import ENGINE
from tests.robustness.mutants.table import Mutant

CHOSEN_VARIABLE = "PLANTED_BUG"  # the position of a mutant in the table
REACHED_VARIABLE = "PLANTED_BUGS_REACHED"  # a file that gets such positions, one in each line
TOP_LEVEL = re.compile(r"^(?=cdef |def |cpdef |@)", re.MULTILINE)
SIGNATURE = re.compile(r"cdef (?P<result>[^(\n]*?)(?P<name>\w+)\((?P<parameters>[^:]*)\)[^:()]*:\n")
PARAMETER_NAME = re.compile(r"(\w+)(?:\[\w*\])?\s*(?:,|$)")
SWITCH = '''
cdef extern from *:
    """
    #include <stdio.h>
    #include <stdlib.h>
    static int planted_chosen = -1;
    static char planted_reached[%(count)d];
    __attribute__((constructor)) static void planted_start(void) {
        if (getenv("%(chosen)s")) planted_chosen = atoi(getenv("%(chosen)s"));
    }
    static void planted_record(int number) {
        FILE* file = getenv("%(reached)s") ? fopen(getenv("%(reached)s"), "a") : NULL;
        planted_reached[number] = 1;
        if (file) { fprintf(file, "%%d\\\\n", number); fclose(file); }
    }
    static inline int planted(int number) {
        if (!planted_reached[number]) planted_record(number);
        return number == planted_chosen;
    }
    """
    bint planted(int number) noexcept nogil

'''


def switchable_sources(mutants: Sequence[Mutant]) -> dict[str, str]:
    """Return the new text of each part of the engine that has a mutant. Raises ValueError when an edit does not fit."""
    sources = {}
    for part in sorted({edit.module for mutant in mutants for edit in mutant.edits}):
        text = (ENGINE / f"{part}.pyx").read_text()
        blocks = TOP_LEVEL.split(text)
        variants: dict[int, dict[int, str]] = defaultdict(dict)  # by position of the block, then of the mutant
        for number, mutant in enumerate(mutants):
            for edit in (edit for edit in mutant.edits if edit.module == part):
                holders = [position for position, block in enumerate(blocks) if edit.old in block]
                if text.count(edit.old) != 1 or not holders or not SIGNATURE.match(blocks[holders[0]]):
                    raise ValueError(f"{mutant.name}: {edit.old!r} must be in one C function of {part}.pyx, once")
                changed = variants[holders[0]]
                changed[number] = changed.get(number, blocks[holders[0]]).replace(edit.old, edit.new)
        for position, changed in variants.items():
            blocks[position] = switchable_function(blocks[position], changed)
        sources[part] = "".join(blocks)
    switch = SWITCH % {"count": len(mutants), "chosen": CHOSEN_VARIABLE, "reached": REACHED_VARIABLE}
    for module in {part.partition("/")[0] for part in sources}:
        sources[f"{module}/__init__"] = (ENGINE / module / "__init__.pyx").read_text() + switch
    return sources


def switchable_function(original: str, variants: dict[int, str]) -> str:
    """Return a function that chooses, followed by the variants and the original under other names."""
    signature = SIGNATURE.match(original)
    assert signature is not None
    name = signature["name"]
    arguments = ", ".join(PARAMETER_NAME.findall(signature["parameters"]))
    verb = "" if signature["result"].split()[-1] == "void" else "return "
    lines = [signature[0].rstrip()]
    functions = []
    for number, variant in variants.items():
        keyword = "elif" if functions else "if"
        lines.append(f"    {keyword} planted({number}):\n        {verb}{name}_{number}({arguments})")
        functions.append(variant.replace(f"{name}(", f"{name}_{number}(", 1))
    lines.append(f"    else:\n        {verb}{name}_sound({arguments})")
    functions.append(original.replace(f"{name}(", f"{name}_sound(", 1))
    return "\n".join([*lines, *functions])
