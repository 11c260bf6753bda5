"""Lets periodic checks share their wake-ups. In an idle process, waking costs more than most checks do."""

from __future__ import annotations

import asyncio


async def sleep_until_tick(period_ms: float) -> None:
    """Sleep until the loop's time is a multiple of the period, and for at least a quarter of one."""
    period_s = period_ms / 1_000
    wait_s = period_s - asyncio.get_running_loop().time() % period_s
    await asyncio.sleep(wait_s if wait_s >= period_s / 4 else wait_s + period_s)
