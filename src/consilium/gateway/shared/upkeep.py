"""The error policy of the gateway's housekeeping, which outlasts an outage of the database or the node."""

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
"""Repeats work at an interval, starting after the first one. A refusal is logged once for each outage."""
