"""Whole databases on their way in and out: dumps and restores."""
