"""ETL out of a database: definitions, the changes that are due, scripts, and the targets."""
