"""The commands of batches and bulk inserts."""
