"""Makes the golden file of a node's credentials: python -m tests.compat.make_certificates. Done once a format."""

from pathlib import Path

from pynori.security.held import VERSION, Held, HeldFile
from pynori.security.issuing import issue
from tests.encrypted import KEY

GOLDEN = Path(__file__).resolve().parent / "certificates"

if __name__ == "__main__":
    serving, known, waiting = (issue(name, None) for name in ("serving", "known", "waiting"))
    (GOLDEN / str(VERSION)).mkdir(parents=True)
    HeldFile(GOLDEN / str(VERSION), None, KEY).write(Held(known, serving, known, frozenset({"AB"}), True, waiting))
