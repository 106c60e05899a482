"""The console route that reports how many of the institution's patients were found at other providers."""

from __future__ import annotations

from typing import Any, Final

from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request
from consilium.client.operations.consent import sharing
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.exchange import registrations

ADMISSION_DAYS: Final = 30


async def read_shares(context: Context, request: Request) -> dict[str, Any]:
    """Return the members' default, and count the outcomes of all patients and of the recent inpatients."""
    rule, since_ms = await sharing.rule(context.session), context.session.clock_ms - ADMISSION_DAYS * DAY_MS

    def count() -> dict[str, dict[str, int]]:
        with context.database.read() as transaction:
            return {
                "registered": registrations.outcome_counts(transaction),
                "admitted": registrations.outcome_counts(transaction, since_ms),
            }

    return {
        "default": rule and rule.default,
        "admission_days": ADMISSION_DAYS,
        **await context.database.query(count),
    }
