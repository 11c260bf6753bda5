"""The pipeline through which every query runs: source, match, order, filter, project, include and write.

Each stage has a Python form, in `match/` or `results/`, and most have a native one. The forms are chosen once for all
requests that differ only in their values, and the engine runs neighbouring native stages in one call. A native stage
that meets something unusual gives up by raising `NotNative`, and its Python form goes on with the same request.

shape           what is planned from the text of a query alone
stages          `Pipeline`: the stages of a shape for one index, and how a request passes through them
projection      chooses the Python form of `select`
native          configures the native stages
filters         a `filter` with a script, for those
simple_scripts  scripts that the engine runs itself
highlights      tells the engine which words to mark in which fields
facets          describes plain facets to the engine
written         completes a response whose results the engine has written
streams         puts such a response into the formats of a stream
cache           the shapes of one database, and the indexes that serve them
planned         one request: waits for its index, opens its moment, and runs its pipeline
held            moments that stay open for several queries of one client
"""
