"""What the process gets from the system and the interpreter: resources, threads, randomness and libraries."""
