"""The writers of ETL tasks, one for each kind of target. Each imports its driver when it connects."""
