"""Runs a module as `python -m` does, with threads that switch every 10 µs and with the race detector.

    python -m tests.concurrency.stressed REPORT MODULE [ARGUMENT ...]

Races are appended to the file REPORT. Under a sanitizer the detector is off, because both together are too slow.
"""

import os
import runpy
import sys

from tests.concurrency import races

SWITCH_INTERVAL_S = 10e-6


def main():
    report_path, module, *arguments = sys.argv[1:]

    def report(line):
        with open(report_path, "a") as file:
            file.write(line + "\n")

    if "PYNORI_VARIANT" not in os.environ:
        races.install(["pynori", "snowballstemmer"], report)
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    sys.setswitchinterval = lambda interval: None  # the server would choose its own
    sys.argv = [module, *arguments]
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
