"""ETL (extract, transform, load): sends the changes of a database to another system.

`definitions.py` validates a task, `source.py` reads the changes that it has not sent yet, `script.py` transforms them,
and `targets/` writes the results. The loop that drives these steps is in `pynori/server/tasks/etl/`.
"""
