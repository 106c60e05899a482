"""The error policy of the gateway's periodic cleanup, which keeps running through a database or node outage."""

from __future__ import annotations

from functools import partial
from typing import Final

import structlog

from consilium.runtime.periodic import log_outages, periodically

upkeep: Final = partial(
    periodically,
    wait_first=True,
    tolerance=log_outages(structlog.get_logger("gateway"), "gateway.sweep_failed"),
)
"""Runs a task periodically, waiting one interval before the first run. It logs one error per outage."""
