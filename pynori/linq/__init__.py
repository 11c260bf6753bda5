"""Compiles index definitions that are written in a subset of C# (docs/csharp.md) to programs of `pynori.expr`.

The entry points are `parse_map` and `parse_reduce` in `lower.py`. A definition is tokenized (`tokens`), parsed
(`parser`) into a syntax tree (`ast`), and then *lowered*, which means translated to an expression tree of
`pynori.expr`.

The lowering is a chain of classes, each of which extends the one before:

- `scope` has the kinds of values, variable names and errors.
- `calls` lowers calls of .NET's methods, with the tables of `functions` and `library`.
- `values` lowers all other expressions.
- `bodies` and `helpers` lower *helper methods*, which are the static methods in an index's AdditionalSources.
- `chains` turns a chain of LINQ methods into stages, for a map (`lower`) or a reduce (`reduces`).
"""
