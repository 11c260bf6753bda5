"""What `pynori upgrade` does: it surveys files without changing them, and runs the steps that need no server."""
