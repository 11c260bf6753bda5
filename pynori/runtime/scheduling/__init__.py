"""Decides which work gets a thread, a processor or memory next: jobs, thread pools, fair shares and budgets."""
