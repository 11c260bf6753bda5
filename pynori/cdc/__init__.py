"""Change data capture: keeps documents equal to the rows of PostgreSQL tables. FORMAT.md has the stored state.

From the bottom up: `definition` and `catalog`; `mapping` binds the two; `slots` and `pgoutput` talk to the source;
`workspace` and `assembly` turn changes into documents; `state` and `writer` commit them; `loading` and `streaming` feed
the writer; `capture` is one run of a task, and `preview` its test.
"""
