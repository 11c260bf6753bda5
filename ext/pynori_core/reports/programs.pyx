"""Compiles the trees of a plan into nodes. A client may have written them, so nothing about them is assumed."""

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memset

from pynori_core.base cimport Arena, arena_init, arena_release, arena_take
from pynori_core.conditions cimport member_of
from pynori_core.encoding cimport BlittableValue, document_view
from pynori_core.sieve cimport FieldTest

from pynori_core.encoding import Document

cdef enum:
    SLOTS_MAX = 32                     # the document, and the items of the loops within each other
    TREE_DEPTH_MAX = 200
    COLUMNS_MAX = 256                  # keys, inputs or aggregates
    FIELD_TESTS_MAX = 16384            # Each takes over 4 KB.
    PROGRAM_SIZE_BYTES_MAX = 67108864

cdef enum Operator:
    # These find a stored value.
    OP_CONSTANT, OP_SLOT, OP_MEMBER, OP_AT, OP_ENTRIES, OP_LOAD, OP_ATTRIBUTE, OP_METADATA
    # These compute a cell.
    OP_ID, OP_FLOAT, OP_DECIMAL, OP_TIME, OP_LOWER, OP_PART, OP_LENGTH, OP_SUBSTRING, OP_FLOOR, OP_COALESCE
    OP_ADD, OP_SUBTRACT, OP_MULTIPLY, OP_DIVIDE
    # These are conditions.
    OP_AND, OP_OR, OP_NOT, OP_ANY, OP_INDEXED, OP_EXISTS, OP_IN, OP_LESS, OP_AT_MOST, OP_STARTS, OP_ENDS
    # This gives an input several cells.
    OP_EACH

cdef enum Function:
    COUNT_NUMBERS, SUM, MINIMUM, MAXIMUM, DISTINCT

# The operands of each operator: a stored value, any value, a condition, an input, a number, a name (text), JSON,
# or the JSON of a FieldTest. A star repeats the letter before it any number of times.
cdef dict OPERATORS = {
    "constant": (OP_CONSTANT, "j"), "slot": (OP_SLOT, "n"), "member": (OP_MEMBER, "st"), "at": (OP_AT, "sn"),
    "entries": (OP_ENTRIES, "s"), "load": (OP_LOAD, "s"), "attribute": (OP_ATTRIBUTE, "stj*"),
    "metadata": (OP_METADATA, "s"), "id": (OP_ID, ""), "float": (OP_FLOAT, "s"), "decimal": (OP_DECIMAL, "s"),
    "time": (OP_TIME, "v"), "lower": (OP_LOWER, "v"), "part": (OP_PART, "vn"), "length": (OP_LENGTH, "v"),
    "substring": (OP_SUBSTRING, "vnn"), "floor": (OP_FLOOR, "v"), "coalesce": (OP_COALESCE, "vv"),
    "+": (OP_ADD, "vv"), "-": (OP_SUBTRACT, "vv"), "*": (OP_MULTIPLY, "vv"), "/": (OP_DIVIDE, "vv"),
    "and": (OP_AND, "c*"), "or": (OP_OR, "c*"), "not": (OP_NOT, "c"), "any": (OP_ANY, "sc"),
    "exists": (OP_EXISTS, "v"), "in": (OP_IN, "vv*"), "<": (OP_LESS, "vv"), "<=": (OP_AT_MOST, "vv"),
    "starts": (OP_STARTS, "vv"), "ends": (OP_ENDS, "vv"), "indexed": (OP_INDEXED, "sf"), "each": (OP_EACH, "si"),
}
cdef dict FUNCTIONS = {"numbers": COUNT_NUMBERS, "sum": SUM, "min": MINIMUM, "max": MAXIMUM, "distinct": DISTINCT}

cdef struct Node:
    Operator operator
    Node* first                        # of its operands that are trees
    Node* next                         # among those of its parent
    uint32_t numbers[2]                # its operands that are numbers; of a loop, the slot that it fills
    const uint8_t* name
    size_t name_size
    size_t first_size                  # of the name up to its first dot
    BlittableValue constant            # has the type 0 if there is none
    void* test                         # a FieldTest
    bint is_known                      # `cell` is its value for every document
    Cell cell

cdef struct Aggregate:
    Function function
    uint32_t position
    Aggregate* next                    # of the same input

cdef struct Input:
    Node* node
    bint reads_times
    uint64_t slots                     # a bit for each slot that it reads
    Aggregate* aggregates

cdef struct Program:
    Node* loops                        # each of these three is the first of a list
    Node* where
    Node* keys
    Input inputs[COLUMNS_MAX]
    Aggregate aggregates[COLUMNS_MAX]
    uint32_t input_count
    uint32_t aggregate_count
    bint has_loads
    uint64_t seed                      # of the hashes; it is random, so that no stored keys can be made to collide
    # The rest is for field expressions.
    bint is_python
    BlittableValue condition           # has the type 0 if every document matches
    Declared* type                     # NULL for dicts
    bint doubts_archived


@cython.final
cdef class Compiled:
    """Owns the memory of a program."""

    cdef Program program
    cdef Arena arena
    cdef list kept                     # the objects into which the nodes point
    cdef uint64_t slot_sources[SLOTS_MAX]  # for each loop of the plan, the slots from which it takes its items
    cdef int test_count
    cdef uint64_t read_slots           # by the tree that is being compiled

    def __cinit__(self):
        arena_init(&self.arena, PROGRAM_SIZE_BYTES_MAX)
        self.kept = []

    def __dealloc__(self):
        arena_release(&self.arena)

    cdef int compile(self, plan) except -1:
        cdef Program* program = &self.program
        cdef Node** link = &program.loops
        cdef uint32_t slot = 0
        if len(plan.loops) >= SLOTS_MAX or max(len(plan.keys), len(plan.inputs), len(plan.aggregates)) > COLUMNS_MAX:
            raise ValueError(f"expected at most {SLOTS_MAX - 1} arrays, and {<int>COLUMNS_MAX} keys or aggregates")
        for tree in plan.loops:
            self.read_slots = 0
            link[0] = self.node_of(tree, "s", slot, 0)
            link = &link[0].next
            slot += 1
            self.slot_sources[slot] = self.read_slots
        program.where = self.node_of(plan.where, "c", slot, 0)
        link = &program.keys
        for tree in plan.keys:
            link[0] = self.node_of(tree, "v", slot, 0)
            link = &link[0].next
        for tree, reads_times in plan.inputs:
            self.read_slots = 0
            program.inputs[program.input_count].node = self.node_of(tree, "i", slot, 0)
            program.inputs[program.input_count].reads_times = reads_times
            program.inputs[program.input_count].slots = self.read_slots
            program.input_count += 1
        for name, position in plan.aggregates:
            self.add_aggregate(name, position)
        if plan.objects is not None:
            program.is_python = True
            if plan.objects.where != '["and"]':
                program.condition = self.constant_of(plan.objects.where)
            if plan.objects.type != "null":
                program.type = declared_compile(&self.arena, self.constant_of(plan.objects.type))
            program.doubts_archived = plan.objects.doubts_archived
        return 0

    cdef int add_aggregate(self, name, position) except -1:
        if name not in FUNCTIONS or not 0 <= position < self.program.input_count:
            raise ValueError("an aggregate must have a known function and input")
        cdef Input* input = &self.program.inputs[<size_t>position]
        cdef Aggregate* aggregate = &self.program.aggregates[self.program.aggregate_count]
        aggregate[0] = Aggregate(FUNCTIONS[name], self.program.aggregate_count, input.aggregates)
        input.aggregates = aggregate
        self.program.aggregate_count += 1
        return 0

    cdef BlittableValue constant_of(self, json) except *:
        cdef BlittableValue root
        document = Document.from_json('{"value":%s}' % json)
        self.kept.append(document)
        document_view(document, &root)
        return member_of(&root, b"value")

    cdef void* test_of(self, str json) except NULL:
        self.test_count += 1
        if self.test_count > FIELD_TESTS_MAX:
            raise ValueError(f"expected at most {<int>FIELD_TESTS_MAX} conditions")
        test = FieldTest(json)
        self.kept.append(test)
        return <void*>test

    cdef Node* node_of(self, tree, str role, uint32_t last_slot, int depth) except NULL:
        """Compile a tree that must have a role of OPERATORS, and may read the slots up to `last_slot`."""
        if not isinstance(tree, (list, tuple)) or not tree or type(tree[0]) is not str or tree[0] not in OPERATORS:
            raise ValueError("a tree must begin with the name of an operator")
        cdef Node* node = <Node*>arena_take(&self.arena, sizeof(Node), 8)
        if node == NULL or depth > TREE_DEPTH_MAX or last_slot >= SLOTS_MAX:
            raise ValueError("an expression is too large or too deeply nested")
        memset(node, 0, sizeof(Node))
        node.operator, roles = OPERATORS[tree[0]]
        if roles.endswith("*"):
            fixed_count = len(roles) - 2
            roles = roles[:fixed_count] + roles[fixed_count] * (len(tree) - 1 - fixed_count)
        if len(roles) != len(tree) - 1 or not has_role(node.operator, role):
            raise ValueError(f"'{tree[0]}' is in a wrong place, or has a wrong number of operands")
        self.add_operands(node, zip(roles, tree[1:]), last_slot, depth)
        if node.operator == OP_SLOT:
            if node.numbers[0] > last_slot:
                raise ValueError("a slot must be that of an enclosing loop")
            self.read_slots |= <uint64_t>1 << node.numbers[0] | self.slot_sources[node.numbers[0]]
        if node.operator == OP_PART and node.numbers[0] >= <uint32_t>TIME_PARTS:
            raise ValueError("a timestamp has no such part")
        self.program.has_loads |= node.operator == OP_LOAD
        return node.first if node.operator in (OP_AND, OP_OR) and len(roles) == 1 else node

    cdef int add_operands(self, Node* node, operands, uint32_t last_slot, int depth) except -1:
        cdef Node** link = &node.first
        cdef int number_count = 0
        cdef bytes name
        for role, operand in operands:
            if role == "n" and type(operand) is int and 0 <= operand <= 0x7FFFFFFF:
                node.numbers[number_count] = operand
                number_count += 1
            elif role == "t" and type(operand) is str:
                name = operand.encode()
                self.kept.append(name)
                node.name = name
                node.name_size = len(name)
                node.first_size = len(name.partition(b".")[0])
            elif role == "j" and type(operand) is str:
                node.constant = self.constant_of(operand)
            elif role == "f" and type(operand) is str:
                node.test = self.test_of(operand)
            elif role in "ntjf":
                raise ValueError("an operand has a wrong type or is out of range")
            else:
                if node.first != NULL and (node.operator == OP_ANY or node.operator == OP_EACH):
                    last_slot += 1
                    node.numbers[0] = last_slot
                link[0] = self.node_of(operand, role, last_slot, depth + 1)
                link = &link[0].next
        return 0


cdef bint has_role(Operator operator, str role):
    if role == "s":
        return operator < OP_ID
    if role == "c":
        return OP_AND <= operator < OP_EACH
    return operator < OP_AND or (role == "i" and operator == OP_EACH)
