"""Detect duplicate enrolment with a per-trial OPRF tag of a national identifier, computed jointly by custodians.

The identifier never leaves this computer, and custodians log and rate-limit each request. A tag matches only the
same identifier, so the result is *enrolled* or *not known to be enrolled*: a person may have used another
identifier, or none.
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
"""Returns a person's 32-byte tag for a trial."""


def tagger(session: Session, number: OfficialNumber, members: Sequence[Member]) -> Tagger:
    """Return a function that has `members` compute an identifier's tags. It raises the errors of `patients.tag`."""

    async def tag(trial: bytes) -> bytes:
        made, _ = await patients.tag(session, number, members, f"trials/{trial.hex()}")
        return made

    return tag


async def enrolled(session: Session, trial: bytes, tag: Tagger) -> Participant | None:
    """Return the participant enrolled in a trial with this identifier, or None if there is no match."""
    found = await session.state(TAGS, trial, await tag(trial))
    return None if found is None else await session.state(PARTICIPANTS, found.participant)


async def excluding(session: Session, which: bytes, known: Trial) -> list[Apart]:
    """Return the trials that this one excludes, and unlocked trials that exclude it.

    Both directions are needed, because a trial cannot name trials that start later.
    """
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
    """Raise `trials.elsewhere` if the person is known to be in one of these trials or in its washout period.

    With `before_ms`, later enrolments are ignored. A data lock ends participation for everyone who is still in that
    trial.
    """
    for apart in others:
        course = await queries.course(session, apart.trial)
        # Tag requests are rate-limited, so skip a trial without participants.
        other = await enrolled(session, apart.trial, tag) if course.enrolled else None
        if other is None or (before_ms is not None and other.since_ms > before_ms):
            continue
        ended_ms = other.since_ms if other.state == "left" else course.locked_ms
        if ended_ms is None:
            raise ELSEWHERE(f"they take part in {apart.trial.hex()}")
        days = time_ms // DAY_MS - ended_ms // DAY_MS
        if days < apart.days:
            raise ELSEWHERE(f"they left {apart.trial.hex()} {days} days ago; {apart.days} are required")
