"""Plans which Member comes first in each shard, so that the nodes lead equal numbers of a database's shards.

A strong group makes its first Member its leader, and hands over by itself when the order of its Members changes. So a
plan only names the new first Members.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Mapping, Sequence


def plan_leads(candidates: Mapping[str, Sequence[str]]) -> dict[str, str]:
    """Return the new first node of each shard that should get one.

    `candidates` has the nodes that may lead each shard, beginning with the one that does.
    """
    leads = {name: nodes[0] for name, nodes in candidates.items()}
    while True:
        load = Counter(leads.values())
        chains = (_find_chain(node, candidates, leads, load) for node, _ in load.most_common())
        chain = next(filter(None, chains), None)
        if chain is None:
            return {name: node for name, node in leads.items() if node != candidates[name][0]}
        leads |= chain


def _find_chain(
    start: str, candidates: Mapping[str, Sequence[str]], leads: Mapping[str, str], load: Counter[str]
) -> dict[str, str]:
    """Return the fewest changes that take a lead from `start`, and add one to a node that has at least two fewer.

    The two may share no shard. Each node between them then takes one lead and gives up another.
    """
    chains: dict[str, dict[str, str]] = {start: {}}
    givers = deque([start])
    while givers:
        giver = givers.popleft()
        if load[start] - load[giver] >= 2:
            return chains[giver]
        offers = {taker: name for name, node in leads.items() if node == giver for taker in candidates[name]}
        for taker in sorted(offers.keys() - chains.keys(), key=lambda node: (load[node], node)):
            chains[taker] = chains[giver] | {offers[taker]: taker}
            givers.append(taker)
    return {}
