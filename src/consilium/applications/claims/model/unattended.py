"""The settings of a payer's unattended mode, and the rules for what it may approve and pay."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from typing import Annotated, Final

import msgspec

from consilium.applications.claims.contract import ENTRIES_MAX
from consilium.applications.claims.model import reasons, totals
from consilium.applications.claims.model.documents import ClaimDocument, ResponseDocument
from consilium.applications.claims.model.plan_terms import Plan
from consilium.applications.claims.model.reasons import Reason
from consilium.contracts.api import SMALLEST
from consilium.formats import money
from consilium.ledger.api import Refused

RESERVED_DAYS: Final = 7
"""The number of days after an automatic approval in which the claim waits for a batch. Afterwards staff pay it."""


class UnattendedSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[claims.unattended]` of `applications.toml`. The mode is on while this table exists.

    Attributes:
        claim_max: The most that the payer's share of one claim or request may be, such as `"500.00"`.
        daily_max: The most that all automatically approved claims of one day in UTC may cost.
        pay: Whether to pay the automatically approved claims from the payer's ledger account.
        batch_min: The fewest patients whose claims one payment settles, because its total is public.
    """

    currency: Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z]{3}\Z")]
    claim_max: str | int | float
    daily_max: str | int | float
    pay: bool = False
    batch_min: Annotated[int, msgspec.Meta(ge=2, le=ENTRIES_MAX)] = SMALLEST

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "currency", self.currency.upper())
        try:
            is_valid = 0 <= self.claim_limit <= self.daily_limit
        except Refused as refusal:
            raise ValueError(refusal.words) from None
        if not is_valid:
            raise ValueError("claim_max must be between 0 and daily_max")

    def doubtful_values(self) -> list[str]:
        """Name each limit that may have a thousands separator. TOML's parser drops a bare number's final zeros."""
        limits = {"claim_max": self.claim_max, "daily_max": self.daily_max}
        texts = {
            name: f"{limit:.3f}" if isinstance(limit, float) else limit for name, limit in limits.items()
        }
        return [
            f"unattended.{name}: {doubt}, and is read as the smaller amount. Write it in quotes, without a separator."
            for name, amount in texts.items()
            if (doubt := money.ambiguity(amount, money.digits_of(self.currency)))
        ]

    @property
    def claim_limit(self) -> int:
        """`claim_max` in minor units."""
        return money.minor_units(str(self.claim_max), money.digits_of(self.currency), by_program=True)

    @property
    def daily_limit(self) -> int:
        """`daily_max` in minor units."""
        return money.minor_units(str(self.daily_max), money.digits_of(self.currency), by_program=True)


def referral_reason(
    settings: UnattendedSettings, bill: ClaimDocument, reply: ResponseDocument, latest_day: date
) -> Reason | None:
    """Return why a person must decide a claim, given the plan's decision, or None if the claim is clean.

    `latest_day` is today's date in the earliest time zone.
    """
    if reply.outcome == "pended":
        return next(
            (reasons.REASONS[name] for name in reply.reasons if name in reasons.REASONS), reasons.REVIEW
        )
    is_granted_in_full = reply.outcome == "granted" and not any(
        decision.denied or decision.units is not None for decision in reply.lines
    )
    is_in_future = bill.use == "claim" and any(
        day is not None and day > latest_day for line in bill.lines for day in (line.first_day, line.last_day)
    )
    is_within_limit = reply.currency == settings.currency and totals.payable(reply) <= settings.claim_limit
    # A request may have no amounts. If the plan has no price either, its cost is unknown, and could exceed the limit.
    is_priced = bill.use == "claim" or all(
        decision.allowed or reasons.NOT_NEEDED.name in decision.reasons for decision in reply.lines
    )
    is_clean = is_granted_in_full and is_priced and is_within_limit and not is_in_future
    return None if is_clean and bill.related is None else reasons.REVIEW


def benefit_rules(plan: Plan, bill: ClaimDocument) -> Iterator[str]:
    """Yield the reason that names the plan's entry for each line of a claim."""
    for line in bill.lines:
        if (index := plan.entry_of(line)) is not None:
            yield reasons.rule(plan.name, plan.version, plan.services[index].title)


def is_automatic(reply: ResponseDocument) -> bool:
    """Return whether unattended mode gave this approval. A response from a reviewer's own file never counts."""
    return reply.outcome == "granted" and not reply.document and reasons.AUTOMATIC.name in reply.reasons


def is_reserved(settings: UnattendedSettings | None, reply: ResponseDocument, day: date) -> bool:
    """Return whether the gateway settles this approval on a day in UTC, so that staff must not transfer its amount."""
    return (
        settings is not None
        and settings.pay
        and is_automatic(reply)
        and reply.currency == settings.currency
        and reply.written is not None
        and (day - reply.written).days <= RESERVED_DAYS
    )
