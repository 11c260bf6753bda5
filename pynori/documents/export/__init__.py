"""The lines of an export for what documents carry: their shapes, how they are made, and how they are stored again."""
