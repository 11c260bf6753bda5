"""The option `--shard`, with which a subcommand acts on one shard of its database."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from pynori.runtime.sharding.shard_names import SEPARATOR, split_name

_OPTION = click.option("--shard", type=click.IntRange(0), metavar="N", help="Act on this shard of a sharded database.")


def SHARD(subcommand: Callable[..., None]) -> Callable[..., None]:
    """Add `--shard` to a subcommand. Its argument `name` then gets the name of that shard's group."""

    @wraps(subcommand)
    def run(name: str, shard: int | None, **parameters: Any) -> None:
        database, named_shard = split_name(name)
        if shard is not None and named_shard not in (None, shard):
            raise click.UsageError(f"NAME stands for shard {named_shard}, but --shard is {shard}")
        subcommand(name=name if shard is None else f"{database}{SEPARATOR}{shard}", **parameters)

    return _OPTION(run)
