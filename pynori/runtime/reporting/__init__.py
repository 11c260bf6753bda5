"""What operators read: log lines, metrics, problems, and the names and commands in messages."""
