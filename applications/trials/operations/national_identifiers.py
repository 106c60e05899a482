"""One person once: by the tag of an official number, which several custodians make together for one trial.

The number stays on this computer, and each question is logged and limited where it is asked. A tag finds whoever was
enrolled with that very number. So there are two answers: *enrolled*, and *not known to be enrolled*: somebody may have
come with another number, or with none.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from consilium.applications.trials.contract.participants import PARTICIPANTS, TAGS, Participant
from consilium.applications.trials.contract.trial import BEGUN, TRIALS, Apart, Trial
from consilium.applications.trials.errors import ELSEWHERE
from consilium.applications.trials.operations import queries
from consilium.client import Member, Session, patients
from consilium.contracts.api import DAY_MS
from consilium.formats import OfficialNumber

Tagger = Callable[[bytes], Awaitable[bytes]]
"""Gives a person's tag for a trial (32 bytes)."""


def tagger(session: Session, number: OfficialNumber, members: Sequence[Member]) -> Tagger:
    """Tags of an official number, made by `members`. It raises Refused as `patients.tag`."""

    async def tag(trial: bytes) -> bytes:
        made, _ = await patients.tag(session, number, members, f"trials/{trial.hex()}")
        return made

    return tag


async def enrolled(session: Session, trial: bytes, tag: Tagger) -> Participant | None:
    """Who was enrolled in a trial with this number; None where nobody is known to be."""
    found = await session.state(TAGS, trial, await tag(trial))
    return None if found is None else await session.state(PARTICIPANTS, found.participant)


async def excluding(session: Session, which: bytes, known: Trial) -> list[Apart]:
    """The trials that this one names, and running ones that name it: a trial cannot name those that begin later."""
    others = await queries.subjects(session, None, BEGUN.name, 0)
    named = {one.trial for one in known.apart}
    found = list(known.apart)
    for other, one in zip(others, await session.states(TRIALS, others) if others else (), strict=True):
        if one is not None and other not in named and any(each.trial == which for each in one.apart):
            course = await queries.course(session, other)
            if course.locked_ms is None:
                found.append(Apart(other, 0))
    return found


async def require_apart(
    session: Session, others: Sequence[Apart], tag: Tagger, time_ms: int, *, before_ms: int | None = None
) -> None:
    """That the person is not known to be in one of these trials; with `before_ms`, that they did not come into it
    before then. A trial whose data is locked is over for all who were still in it. Raises Refused
    `trials.elsewhere`."""
    for apart in others:
        course = await queries.course(session, apart.trial)
        # Questions for tags are limited: none is spent on a trial that nobody has joined.
        other = await enrolled(session, apart.trial, tag) if course.enrolled else None
        if other is None or (before_ms is not None and other.since_ms > before_ms):
            continue
        ended_ms = other.since_ms if other.state == "left" else course.locked_ms
        if ended_ms is None:
            raise ELSEWHERE(f"they take part in {apart.trial.hex()}")
        days = time_ms // DAY_MS - ended_ms // DAY_MS
        if days < apart.days:
            raise ELSEWHERE(f"they left {apart.trial.hex()} {days} days ago; {apart.days} are required")
