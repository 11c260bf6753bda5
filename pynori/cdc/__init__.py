"""Change data capture (CDC): keeps documents equal to the rows of PostgreSQL tables.

A task of this kind is called a *CDC sink*. It first loads the tables, and then follows their changes through a logical
replication slot. Each row of a *root table* becomes a document, and each row of an *embedded table* becomes an *item*,
which is an object inside its parent's document. FORMAT.md describes the stored state.

The modules, from the bottom up:

- `definition` parses the task, `catalog` describes the source's tables, `keys` handles the spelling of keys, and
  `mapping` binds the three together.
- `slots` and `pgoutput` speak PostgreSQL's replication protocol.
- `publications`, `setup` and `undo` prepare the source, and revert that, without keeping the application from writing.
- `history` and `fingerprints` detect that the source was restored or migrated, and `validity` decides on a reload.
- `workspace` and `assembly` turn changed rows into documents, and `writer` commits those together with the `state`.
- `loading` and `streaming` feed the writer.
- `capture` is one run of a task, and `preview` tests a mapping without writing.
"""
