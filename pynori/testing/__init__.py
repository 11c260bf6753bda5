"""For the tests of applications: pytest's fixtures (`plugin.py`), and a server inside the process (`server.py`)."""
