"""The databases of this node: their files, keys and records, and how they are opened and unloaded."""
