"""The expression tree to which C# index definitions and RQL filters are translated, and its compiler.

`tree.py` defines the nodes. `compile.py` turns a tree into a program, which `pynori_core.expressions` runs natively.
"""
