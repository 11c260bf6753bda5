"""The resources of the server process: data directory, memory, open files and the log."""
