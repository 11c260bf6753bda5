"""Prepared queries: the fast path for a query whose shape has been seen before.

The shape of a query is its text without literals. A shape is parsed and planned once, and the engine then executes its
requests from parameters to JSON (`pynori_core.plans`). The response is the same as that of the general path
(`queries/service.py`), which takes over whenever a request is unusual, large or wrong. The fast path declines such a
request by raising `NotNative`, most often through `require(condition)`.

cache        the shapes of one database, and how they are kept up to date
plan         translates a shape into a `PreparedQuery` of the engine
index_plans  compiles its conditions for the fields that the index has at present
computed     makes parameters of `now()`, `today()` and `cmpxchg()` in those conditions
matching     finds the page in Python where no native plan can
highlights   tells the engine which words to mark in which fields
members      counters and the like that are included, and timings, after results that the engine has written
results      facets and suggestions, which Python computes for the engine
projections  scripts that give whole results, over documents that the engine writes
rows         all other results that the engine cannot write, such as fields of loaded documents
entries      the terms of index entries, for `debug=entries`
series       time series in `select`, for `rows`
deadline     limits the time of all this Python on the event loop
streams      turns the response of a query into that of a short stream
"""
