"""Migrations, which change each document of a collection exactly once. Begin with `runner.py` and DESIGN.md."""
