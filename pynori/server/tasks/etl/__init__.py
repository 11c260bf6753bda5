"""ETL tasks in a cluster: their kinds, their progress, and the part of a database that runs them."""
