"""Bugs in sharded databases that a drill must find."""

from tests.planting import one

MUTANTS = {
    "shards are read without a cut": one(
        "pynori.server.sharding.read_cuts",
        "        return all(await together(confirmations))\n",
        "        return True\n",
    ),
}
