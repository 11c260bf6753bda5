"""Seeded choices and real time in seconds, for programs that drive other processes, where no clock can be replaced."""

from random import Random as Chance
from time import monotonic as now_s
from time import sleep as sleep_s

__all__ = ["Chance", "now_s", "sleep_s"]
