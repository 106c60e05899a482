"""Garbage collector settings for commands and servers."""

from __future__ import annotations

import gc
from typing import Final

GC_THRESHOLDS: Final = (50_000, 20, 50)


def collect_less_often() -> None:
    """Raise the collector's thresholds. With the defaults, it scans the objects that imports create many times."""
    gc.set_threshold(*GC_THRESHOLDS)


def tune_garbage_collector() -> None:
    """Run the garbage collector less often, and exclude the objects that imports created.

    A server allocates many short-lived objects and few cycles. The default thresholds cost a seventh of a node's time.
    """
    gc.collect()
    gc.freeze()
    collect_less_often()
