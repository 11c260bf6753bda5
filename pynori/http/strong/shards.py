"""Admits a request to a shard with a log after its barrier, which may have brought a fence."""

from __future__ import annotations

from functools import partial

from pynori.cluster.model.sharding import State
from pynori.http.core.request import Handler, Request, StrongRule
from pynori.http.core.response import Reply, settle
from pynori.server.parts.strong.instance import StrongInstance


def serve(rule: StrongRule, request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Apply a route's rule. An unsharded database may turn out to have been divided."""
    reply = rule(request, instance, partial(_run_if_serving, instance, run))
    # An orchestrator sees the errors of a coroutine, but not those with which a deferred response is rendered.
    return reply if instance.shard is None else settle(reply)


def _run_if_serving(instance: StrongInstance, run: Handler, request: Request) -> Reply:
    shard = instance.shard
    if shard is None or request.route.sharding is None or not request.route.sharding.is_gated:
        return run(request)
    if request.is_write and (request.stream is not None or shard.shard.state is State.RETIRED):
        return run(request)  # Its batches find the successors by themselves.
    shard.admit()
    return run(request)
