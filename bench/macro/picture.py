"""Draws the table that applications.py has printed: python bench/macro/picture.py <TABLE >docs/performance.svg"""

from __future__ import annotations

import math
import re
import sys
from html import escape

ROW = re.compile(r"^\| (.*?) \|.*\| ([\d.]+) \| ([\d.]+) \|$", re.MULTILINE)
LEFT, TOP, ROW_HEIGHT, DOUBLING = 230, 52, 18, 64  # pixels; the last for each factor of two
LOWEST, HIGHEST = 0.5, 128
THROUGHPUT, CPU_TIME = "#14683c", "#d9822b"


def x_of(ratio: float) -> float:
    return round(LEFT + DOUBLING * math.log2(min(max(ratio, LOWEST), HIGHEST) / LOWEST), 1)


def main() -> None:
    rows = [(name, float(rate), float(cpu)) for name, rate, cpu in ROW.findall(sys.stdin.read())]
    rows = sorted((each for each in rows if "open-loop" not in each[0]), key=lambda each: -each[1])
    width, bottom = x_of(HIGHEST) + 30, TOP + ROW_HEIGHT * len(rows)
    print(f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{bottom + 10}" font-size="12"')
    print('font-family="sans-serif"><rect width="100%" height="100%" fill="white"/>')
    print(f'<text x="{LEFT}" y="18">Times as good as RavenDB: <tspan fill="{THROUGHPUT}">■ throughput</tspan>')
    print(f'<tspan fill="{CPU_TIME}">● CPU time for a request</tspan></text>')
    for ratio in (2**power for power in range(round(math.log2(HIGHEST)) + 1)):
        x = x_of(ratio)
        print(f'<path d="M{x} {TOP - 6}V{bottom}" stroke="{"#000" if ratio == 1 else "#ddd"}"/>')
        print(f'<text x="{x}" y="{TOP - 12}" text-anchor="middle">{ratio}</text>')
    for index, (name, rate, cpu) in enumerate(rows):
        y = TOP + ROW_HEIGHT * index + ROW_HEIGHT // 2
        print(f'<text x="{LEFT - 6}" y="{y + 4}" text-anchor="end">{escape(name.replace("`", ""))}</text>')
        print(f'<path d="M{x_of(1)} {y}H{x_of(rate)}" stroke="{THROUGHPUT}" stroke-width="10"/>')
        print(f'<circle cx="{x_of(cpu)}" cy="{y}" r="4" fill="{CPU_TIME}"/>')
    print("</svg>")


if __name__ == "__main__":
    main()
