"""The monthly goals that a clinic can reward, and a patient's participation in them.

A goal names no medication and no condition. Its reward is an ordinary attendance code, so the ledger does not show
which goal a member has met (docs/adr/0068).
"""

from __future__ import annotations

from datetime import date, timedelta
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import DAY_MS
from consilium.formats import dates

Goal = Literal["adherence", "readings"]
Outcome = Literal["met", "not-met", "unknown", "linked"]
"""`linked` means that the person has received this reward in a linked account."""

GOALS: Final[tuple[Goal, ...]] = ("adherence", "readings")
CHECK_DAYS: Final = (3, 17)
"""The days of the month (UTC) on which the previous month is checked. The second check finds late records."""
RESULTS_MAX: Final = 12 * len(GOALS)
"""The results of a year, which is how long an attendance code is valid."""


class Offer(msgspec.Struct, frozen=True):
    """The goals that a clinic rewards, and the id of the programme that pays for them."""

    programme: bytes = b""
    goals: tuple[Goal, ...] = ()


class GoalResult(msgspec.Struct, frozen=True):
    """The result for one goal in a month such as `2027-03`. `code` is the attendance code of a goal that was met."""

    goal: Goal
    month: str
    outcome: Outcome
    code: str = ""


class Participant(msgspec.Struct, frozen=True):
    """A patient's choice and results. The attendance codes derive from `secret`. `due_ms` is the next check's time."""

    patient: bytes
    secret: bytes
    goals: tuple[Goal, ...] = ()
    revision: int = 0
    due_ms: int | None = None
    results: tuple[GoalResult, ...] = ()

    def has_met(self, goal: Goal, month: str) -> bool:
        """Return whether the patient has received the code for a goal and month."""
        return any(
            (result.goal, result.month, result.outcome) == (goal, month, "met") for result in self.results
        )


class Choice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The goals that a patient chooses. `revision` is that of the `GoalStatus` which they have seen."""

    goals: Annotated[tuple[Goal, ...], msgspec.Meta(max_length=len(GOALS))]
    revision: int


class GoalStatus(msgspec.Struct, frozen=True):
    """The goals that a clinic offers to a patient, those that the patient has chosen, and the results, newest first."""

    programme: str = ""
    offered: tuple[Goal, ...] = ()
    chosen: tuple[Goal, ...] = ()
    revision: int = 0
    next_check_ms: int | None = None
    results: tuple[GoalResult, ...] = ()


def previous_month_end(now_ms: int) -> date:
    """Return the last day of the month before the current one."""
    return dates.day_of(now_ms).replace(day=1) - timedelta(days=1)


def first_check_ms(now_ms: int) -> int:
    """Return the time of the next month's first check.

    A new participant waits for it, because a check of one person would link their account to their pseudonym.
    """
    next_month = dates.day_of(now_ms).replace(day=1) + timedelta(days=31)
    return _start_ms(next_month.replace(day=CHECK_DAYS[0]))


def next_check_ms(now_ms: int) -> int:
    """Return the time of the next check of all participants."""
    times_ms = (_start_ms(dates.day_of(now_ms).replace(day=day)) for day in CHECK_DAYS)
    return next((time_ms for time_ms in times_ms if time_ms > now_ms), first_check_ms(now_ms))


def _start_ms(day: date) -> int:
    return (day - date(1970, 1, 1)).days * DAY_MS
