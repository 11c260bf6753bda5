"""The parts of an open database that make it a member of a strong one."""
