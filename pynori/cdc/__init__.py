"""Change data capture: keeps documents equal to the rows of PostgreSQL tables. FORMAT.md has the stored state.

From the bottom up: `definition`, `catalog` and `keys`; `mapping` binds them; `slots` and `pgoutput` talk to the source;
`publications`, `setup` and `undo` change it without harm; `history` and `fingerprints` tell whether it is still what
was read; `workspace` and `assembly` turn changes into documents; `state` and `writer` commit them; `validity` decides
on a reload; `loading` and `streaming` feed the writer; `capture` is one run of a task, and `preview` its test.
"""
