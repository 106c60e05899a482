"""Text and JSON output of the `consilium rewards` commands."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, Final

from rich.console import Group, RenderableType

from consilium.appkit import Answer, Budget, committed, naming, qr, table, when
from consilium.applications.rewards import contract
from consilium.applications.rewards.client import NewReward
from consilium.applications.rewards.client.queries import ProgrammeDetails, Reward
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
from consilium.contracts.api import DAY_MS
from consilium.formats import money

PICTURES_MAX: Final = 2
"""The maximum number of codes that are shown as QR codes. More would not fit on a screen."""


def written(units: int, budget: Budget | None) -> str:
    """Format an amount in a programme's currency, such as `5.00 USD`."""
    return str(units) if budget is None else f"{money.written(units, budget.currency.digits)} {budget.code}"


def programmes(found: Sequence[ProgrammeDetails]) -> Answer:
    """Format a table of the active programmes."""
    rows = [
        (
            one.rules.name,
            one.rules.owner.hex(),
            ", ".join(f"{written(kind.amount, one.budget)} for {kind.fact}" for kind in one.rules.kinds),
            "nothing" if one.budget is None else written(one.budget.left, one.budget),
            when(one.rules.until_ms),
        )
        for one in found
    ]
    if not found:
        return Answer([], "There are no reward programmes yet.")
    return Answer(
        [value(one) for one in found], table("Rewards", ("name", "of", "what", "left", "until"), rows)
    )


def value(one: ProgrammeDetails) -> dict[str, Any]:
    """Return a programme as a JSON object."""
    rules, budget = one.rules, one.budget
    digits = 0 if budget is None else budget.currency.digits
    return {
        "programme": one.id.hex(),
        "name": rules.name,
        "owner": rules.owner.hex(),
        "rewards": [
            {
                "fact": kind.fact,
                "amount": money.written(kind.amount, digits),
                "times_a_year": kind.times_max,
                "again_ms": kind.again_ms,
            }
            for kind in rules.kinds
        ],
        "year_max": money.written(rules.year_max, digits),
        "currency": None if budget is None else budget.code,
        "left": None if budget is None else money.written(budget.left, digits),
        "seen_by": [who.hex() for who in rules.seers],
        "admitted_by": [who.hex() for who in rules.admitters],
        "places": [] if budget is None else [who.hex() for who in budget.places],
        "number": rules.scheme,
        "until_ms": rules.until_ms,
    }


def programme(one: ProgrammeDetails, time_ms: int) -> Answer:
    """Describe a programme's rules in sentences."""
    rules, budget = one.rules, one.budget
    lines = [f"{rules.name}, of {rules.owner.hex()}", ""]
    for kind in rules.kinds:
        pause = f", again after {kind.again_ms / DAY_MS:g} days" if kind.again_ms else ""
        often = (
            "" if kind.times_max == contract.TIMES_MAX else f", {kind.times_max} times a year at most{pause}"
        )
        lines.append(f"{written(kind.amount, budget)} for {kind.fact}{often or pause}")
    lines += [
        f"At most {written(rules.year_max, budget)} a year for each member.",
        f"Activities are confirmed by: {_named(rules.seers)}",
        f"Members are admitted by: {_named(rules.admitters)}",
        f"Identifier required: {rules.scheme or 'none'}",
    ]
    if budget is None:
        lines.append("It has no budget reserved for members: open it again with --at.")
    else:
        lines.append(f"Spent at: {_named(budget.places)}, within {budget.lifetime_ms / DAY_MS:g} days")
        lines.append(f"Left: {written(budget.left, budget)}")
    is_over = time_ms >= rules.until_ms
    lines.append(f"{'It ended' if is_over else 'Until'} {when(rules.until_ms)}")
    return Answer({**value(one), "is_over": is_over}, "\n".join(lines))


def member(one: Member) -> Answer:
    """Format a new member's secret code and the card that they show to be admitted."""
    parts: list[RenderableType] = [
        f"Keep this code secret. Anyone who has it can spend your rewards.\n\n  {one.code}\n",
        f"Show this code when you join the programme:\n\n  {one.card}\n",
        qr.shown(codes.link(one.card)),
    ]
    return Answer({"member": one.code, "card": one.card}, Group(*parts))


def handed(one: Member, programme: str) -> Answer:
    """Format a member code that the clinic created for a person without one."""
    parts: list[RenderableType] = [
        f"Admitted to {programme}. Hand this code over and keep no copy: anyone who has it can spend their "
        "rewards.\n",
        qr.shown(codes.link(one.code)),
        one.code,
    ]
    return Answer({"member": one.code}, Group(*parts))


def kept(found: Sequence[str]) -> Answer:
    """Format attendance codes to hand out."""
    parts: list[RenderableType] = []
    for one in found[:PICTURES_MAX] if len(found) <= PICTURES_MAX else ():
        parts.append(qr.shown(codes.link(one)))
    parts += found
    parts.append("Give one code to each person who attended. Each code earns one reward.")
    return Answer({"codes": list(found)}, Group(*parts))


PRIVACY_WARNING = (
    "Anyone who accepts a reward voucher can look up your programme and what earned your rewards. Before you spend "
    "one, ask your clinic whether it can exchange it for vouchers that hide this (`consilium accounts exchange`)."
)


def reward(one: NewReward) -> Answer:
    """Format an earned voucher with its code."""
    budget = one.programme.budget
    digits = 0 if budget is None else budget.currency.digits
    answer = {
        "code": one.code,
        "amount": money.written(one.amount, digits),
        "currency": None if budget is None else budget.code,
        "places": [] if budget is None else [who.hex() for who in budget.places],
        "is_again": one.done is None,
        **({} if one.done is None else committed(one.done)),
    }
    begun = "You have already earned this" if one.done is None else "You earned"
    places = "" if budget is None else f"\nShow it at {naming.current().readable(_named(budget.places))}."
    told = f"{begun}: {written(one.amount, budget)}\n\n  {one.code}\n{places}"
    return Answer(answer, Group(qr.shown(one.link), told, PRIVACY_WARNING))


def earned(found: Sequence[Reward], known: contract.Membership, there: ProgrammeDetails) -> Answer:
    """Format a member's vouchers and their total for this year."""
    budget = there.budget
    digits = 0 if budget is None else budget.currency.digits
    rows = [
        (
            one.code,
            "spent" if one.left is None else written(one.left.amount, budget),
            "" if one.left is None else _day(one.left.until_ms - 1),
            _day(one.time_ms),
            one.fact,
            written(one.amount, budget),
        )
        for one in found
    ]
    answer = {
        "programme": there.id.hex(),
        "name": there.rules.name,
        "this_year": money.written(known.total, digits),
        "year_max": money.written(there.rules.year_max, digits),
        "vouchers": [
            {
                "code": one.code,
                "fact": one.fact,
                "amount": money.written(one.amount, digits),
                "left": None if one.left is None else money.written(one.left.amount, digits),
                "until_ms": None if one.left is None else one.left.until_ms,
                "time_ms": one.time_ms,
            }
            for one in found
        ],
    }
    told = f"This year: {written(known.total, budget)} of {written(there.rules.year_max, budget)}"
    columns = ("voucher", "left", "last day", "earned", "by", "amount")
    return Answer(
        answer, Group(table(there.rules.name, columns, rows), told, PRIVACY_WARNING) if rows else told
    )


def _day(time_ms: int) -> str:
    """Return the UTC date of a time. Vouchers expire at the end of a UTC day."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()


def _named(who: Sequence[bytes]) -> str:
    return ", ".join(one.hex() for one in who)
