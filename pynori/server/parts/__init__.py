"""The parts of an open database, which live as long as its files are open."""
