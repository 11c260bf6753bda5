"""Renames and drops collections, as operations that go on after any interruption. DESIGN.md explains how."""
