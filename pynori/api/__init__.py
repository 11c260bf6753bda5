"""What `pynori.open` gives: databases, collections, results, sessions and watches, the same wherever the data is.

Everything here works through a `Backend`. `pynori.embed` has those for memory and folders, `pynori.client` the one for
servers.
"""
