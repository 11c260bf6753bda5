"""Following the item stream: the position, wake-up and tombstones of a reader, and what it reads."""
