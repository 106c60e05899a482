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

QR_CODES_MAX: Final = 2
"""The maximum number of codes that are shown as QR codes. More would not fit on a screen."""


def format_amount(units: int, budget: Budget | None) -> str:
    """Format an amount in a programme's currency, such as `5.00 USD`."""
    return str(units) if budget is None else f"{money.written(units, budget.currency.digits)} {budget.code}"


def programmes(programme_list: Sequence[ProgrammeDetails]) -> Answer:
    """Format a table of the active programmes."""
    rows = [
        (
            details.rules.name,
            details.rules.owner.hex(),
            ", ".join(
                f"{format_amount(reward_rule.amount, details.budget)} for {reward_rule.fact}"
                for reward_rule in details.rules.kinds
            ),
            "nothing" if details.budget is None else format_amount(details.budget.left, details.budget),
            when(details.rules.until_ms),
        )
        for details in programme_list
    ]
    if not programme_list:
        return Answer([], "There are no reward programmes yet.")
    return Answer(
        [programme_json(details) for details in programme_list],
        table("Rewards", ("name", "of", "what", "left", "until"), rows),
    )


def programme_json(details: ProgrammeDetails) -> dict[str, Any]:
    """Return a programme as a JSON object."""
    rules, budget = details.rules, details.budget
    digits = 0 if budget is None else budget.currency.digits
    return {
        "programme": details.id.hex(),
        "name": rules.name,
        "owner": rules.owner.hex(),
        "rewards": [
            {
                "fact": reward_rule.fact,
                "amount": money.written(reward_rule.amount, digits),
                "times_a_year": reward_rule.times_max,
                "again_ms": reward_rule.again_ms,
            }
            for reward_rule in rules.kinds
        ],
        "year_max": money.written(rules.year_max, digits),
        "currency": None if budget is None else budget.code,
        "left": None if budget is None else money.written(budget.left, digits),
        "seen_by": [institution.hex() for institution in rules.seers],
        "admitted_by": [institution.hex() for institution in rules.admitters],
        "places": [] if budget is None else [institution.hex() for institution in budget.places],
        "number": rules.scheme,
        "until_ms": rules.until_ms,
    }


def programme(details: ProgrammeDetails, time_ms: int) -> Answer:
    """Describe a programme's rules in sentences."""
    rules, budget = details.rules, details.budget
    lines = [f"{rules.name}, of {rules.owner.hex()}", ""]
    for reward_rule in rules.kinds:
        interval_text = (
            f", again after {reward_rule.again_ms / DAY_MS:g} days" if reward_rule.again_ms else ""
        )
        limit_text = (
            ""
            if reward_rule.times_max == contract.TIMES_MAX
            else f", {reward_rule.times_max} times a year at most{interval_text}"
        )
        lines.append(
            f"{format_amount(reward_rule.amount, budget)} for {reward_rule.fact}{limit_text or interval_text}"
        )
    lines += [
        f"At most {format_amount(rules.year_max, budget)} a year for each member.",
        f"Activities are confirmed by: {_join_ids(rules.seers)}",
        f"Members are admitted by: {_join_ids(rules.admitters)}",
        f"Identifier required: {rules.scheme or 'none'}",
    ]
    if budget is None:
        lines.append("It has no budget reserved for members: open it again with --at.")
    else:
        lines.append(f"Spent at: {_join_ids(budget.places)}, within {budget.lifetime_ms / DAY_MS:g} days")
        lines.append(f"Left: {format_amount(budget.left, budget)}")
    is_over = time_ms >= rules.until_ms
    lines.append(f"{'It ended' if is_over else 'Until'} {when(rules.until_ms)}")
    return Answer({**programme_json(details), "is_over": is_over}, "\n".join(lines))


def member(new_member: Member) -> Answer:
    """Format a new member's secret code and the card that they show to be admitted."""
    parts: list[RenderableType] = [
        f"Keep this code secret. Anyone who has it can spend your rewards.\n\n  {new_member.code}\n",
        f"Show this code when you join the programme:\n\n  {new_member.card}\n",
        qr.shown(codes.link(new_member.card)),
    ]
    return Answer({"member": new_member.code, "card": new_member.card}, Group(*parts))


def format_issued_member(new_member: Member, programme_name: str) -> Answer:
    """Format a member code that the clinic created for a person without one."""
    parts: list[RenderableType] = [
        f"Admitted to {programme_name}. Hand this code over and keep no copy: anyone who has it can spend their "
        "rewards.\n",
        qr.shown(codes.link(new_member.code)),
        new_member.code,
    ]
    return Answer({"member": new_member.code}, Group(*parts))


def format_attendance_codes(attendance_codes: Sequence[str]) -> Answer:
    """Format attendance codes to hand out."""
    parts: list[RenderableType] = []
    for code in attendance_codes[:QR_CODES_MAX] if len(attendance_codes) <= QR_CODES_MAX else ():
        parts.append(qr.shown(codes.link(code)))
    parts += attendance_codes
    parts.append("Give one code to each person who attended. Each code earns one reward.")
    return Answer({"codes": list(attendance_codes)}, Group(*parts))


PRIVACY_WARNING = (
    "Anyone who accepts a reward voucher can look up your programme and what earned your rewards. Before you spend "
    "one, ask your clinic whether it can exchange it for vouchers that hide this (`consilium accounts exchange`)."
)


def reward(new_reward: NewReward) -> Answer:
    """Format an earned voucher with its code."""
    budget = new_reward.programme.budget
    digits = 0 if budget is None else budget.currency.digits
    answer_json = {
        "code": new_reward.code,
        "amount": money.written(new_reward.amount, digits),
        "currency": None if budget is None else budget.code,
        "places": [] if budget is None else [institution.hex() for institution in budget.places],
        "is_again": new_reward.done is None,
        **({} if new_reward.done is None else committed(new_reward.done)),
    }
    prefix = "You have already earned this" if new_reward.done is None else "You earned"
    places_text = (
        "" if budget is None else f"\nShow it at {naming.current().readable(_join_ids(budget.places))}."
    )
    message = f"{prefix}: {format_amount(new_reward.amount, budget)}\n\n  {new_reward.code}\n{places_text}"
    return Answer(answer_json, Group(qr.shown(new_reward.link), message, PRIVACY_WARNING))


def earned(rewards: Sequence[Reward], membership: contract.Membership, details: ProgrammeDetails) -> Answer:
    """Format a member's vouchers and their total for this year."""
    budget = details.budget
    digits = 0 if budget is None else budget.currency.digits
    rows = [
        (
            earned_reward.code,
            "spent" if earned_reward.left is None else format_amount(earned_reward.left.amount, budget),
            "" if earned_reward.left is None else _day(earned_reward.left.until_ms - 1),
            _day(earned_reward.time_ms),
            earned_reward.fact,
            format_amount(earned_reward.amount, budget),
        )
        for earned_reward in rewards
    ]
    answer_json = {
        "programme": details.id.hex(),
        "name": details.rules.name,
        "this_year": money.written(membership.total, digits),
        "year_max": money.written(details.rules.year_max, digits),
        "vouchers": [
            {
                "code": earned_reward.code,
                "fact": earned_reward.fact,
                "amount": money.written(earned_reward.amount, digits),
                "left": None
                if earned_reward.left is None
                else money.written(earned_reward.left.amount, digits),
                "until_ms": None if earned_reward.left is None else earned_reward.left.until_ms,
                "time_ms": earned_reward.time_ms,
            }
            for earned_reward in rewards
        ],
    }
    total_text = (
        f"This year: {format_amount(membership.total, budget)} of "
        f"{format_amount(details.rules.year_max, budget)}"
    )
    columns = ("voucher", "left", "last day", "earned", "by", "amount")
    return Answer(
        answer_json,
        Group(table(details.rules.name, columns, rows), total_text, PRIVACY_WARNING) if rows else total_text,
    )


def _day(time_ms: int) -> str:
    """Return the UTC date of a time. Vouchers expire at the end of a UTC day."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()


def _join_ids(institutions: Sequence[bytes]) -> str:
    return ", ".join(institution.hex() for institution in institutions)
