"""Writes counters, gauges and histograms in Prometheus's text format, several times faster than prometheus-client.

A node with 100 databases has thousands of series, and is scraped on its event loop. The library checks and escapes
every name of every sample. Here each set of labels is formatted once, for all families that have it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from prometheus_client.metrics_core import Metric
from prometheus_client.samples import Sample
from prometheus_client.utils import floatToGoString

_spell_number: Callable[[float], str] = floatToGoString
_IN_HELP = {ord("\\"): "\\\\", ord("\n"): "\\n"}
_IN_LABEL = _IN_HELP | {ord('"'): '\\"'}


def exposition(families: Iterable[Metric]) -> bytes:
    """Return the text of a scrape. Names of metrics and labels are not escaped, since they never come from users."""
    lines = []
    spelt: dict[tuple[tuple[str, str], ...], str] = {(): ""}
    numbers: dict[float, str] = {}
    for family in families:
        name = f"{family.name}_total" if family.type == "counter" else family.name
        lines.append(f"# HELP {name} {family.documentation.translate(_IN_HELP)}\n# TYPE {name} {family.type}\n")
        for sample in family.samples:
            pairs, value = tuple(sample.labels.items()), sample.value
            if (labels := spelt.get(pairs)) is None:
                inner = ",".join([f'{label}="{text.translate(_IN_LABEL)}"' for label, text in sorted(pairs)])
                labels = spelt[pairs] = f"{{{inner}}}"
            if (number := numbers.get(value)) is None:
                number = numbers[value] = _spell_number(value)
            lines.append(f"{sample.name}{labels} {number}\n")
    return "".join(lines).encode(errors="replace")


def filled(family: Metric, rows: Iterable[tuple[dict[str, str], float]]) -> Metric:
    """Set the samples of a counter or a gauge, and return it. Unlike `add_metric`, this lets families share labels."""
    name = f"{family.name}_total" if family.type == "counter" else family.name
    family.samples = [Sample(name, labels, value) for labels, value in rows]
    return family
