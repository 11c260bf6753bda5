"""Reads JavaScript without running it: `tokens.py` makes tokens, and `facts.py` says what a script uses."""
