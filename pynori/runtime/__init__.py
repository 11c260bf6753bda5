"""Services that all other packages use: time, randomness, files, the network, scheduling, logging and metrics."""
