"""Scenarios: each runs real servers step by step and compares what it observes with what the manual promises."""
