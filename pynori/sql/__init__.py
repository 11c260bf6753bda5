"""What ETL, change data capture and imports share about SQL databases: addresses, drivers and names."""
