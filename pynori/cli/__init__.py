"""The `pynori` command. Each subcommand has a module of its own, which `main.py` imports only when it is used."""
