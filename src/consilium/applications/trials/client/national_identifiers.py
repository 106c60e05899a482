"""Detect duplicate enrolment with the tag that a trial's sites store for a national identifier.

The identifier never leaves this computer. A site returns a tag only to an institution that needs it, and logs the
request for the participant. A tag matches only the same identifier, so the result is *enrolled* or *not known to be
enrolled*: a person may have used another identifier, or none.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from consilium.applications.trials.client import queries
from consilium.applications.trials.contract.participants import PARTICIPANTS, TAGS, Participant
from consilium.applications.trials.contract.trial import BEGUN, SITES, TRIALS, Apart, Trial
from consilium.applications.trials.errors import ELSEWHERE
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.client import Member, Session, enrolment_tags
from consilium.contracts.api import DAY_MS
from consilium.formats import OfficialNumber

Tagger = Callable[[bytes], Awaitable[bytes]]
"""Returns a person's 32-byte tag for a trial."""


def tagger(
    session: Session,
    number: OfficialNumber,
    members: Sequence[Member],
    *,
    partial: bool = False,
    patient: bytes | None = None,
) -> Tagger:
    """Return a function that obtains a person's tags. It raises the errors of `enrolment_tags.obtain`.

    `members` evaluate the OPRF. With `partial`, a site that does not respond is skipped. `patient` is the
    person's account, whose erasure then destroys the link.
    """

    async def tag(trial: bytes) -> bytes:
        async def is_enrolled(found: bytes) -> bool:
            return await session.state(TAGS, trial, found) is not None

        known = await queries.look(session, trial)
        via = await _enrolling_in(session, known)
        return await enrolment_tags.obtain(
            session,
            _scope(known),
            number,
            members,
            via=via,
            is_enrolled=is_enrolled,
            partial=partial,
            patient=patient,
        )

    return tag


async def lookups(
    session: Session, own: ParticipantKey, members: Sequence[Member] = ()
) -> enrolment_tags.TagReport:
    """Return who looked up a participant by their national identifier. Raises `trials.no_consent`."""
    who, one = await queries.participant_for_key(session, own)
    scope = _scope(await queries.look(session, one.trial))
    return await enrolment_tags.lookups(session, scope, who, own.signing, members)


async def unlink(session: Session, own: ParticipantKey, members: Sequence[Member] = ()) -> int:
    """Destroy the link from a former participant's national identifier, as `enrolment_tags.unlink` does."""
    who, one = await queries.participant_for_key(session, own)
    scope = _scope(await queries.look(session, one.trial))
    return await enrolment_tags.unlink(session, scope, who, own.signing, members)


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


def _scope(known: queries.TrialOverview) -> enrolment_tags.Scope:
    return enrolment_tags.Scope(
        "trials", known.id, list(known.sites), (known.trial.committee, known.trial.owner)
    )


async def _enrolling_in(session: Session, known: queries.TrialOverview) -> bytes:
    """Return the trial that entitles the session's institution to ask for this trial's tags.

    If there is none, return this trial, for which the sites will refuse the request.
    """
    own = await enrolment_tags.institution_of(session)
    site = known.sites.get(own)
    if site is not None and site.ended_ms is None and known.course.locked_ms is None:
        return known.id
    for other in await excluding(session, known.id, known.trial):
        site, course = (
            await session.state(SITES, other.trial, own),
            await queries.course(session, other.trial),
        )
        if site is not None and site.ended_ms is None and course.locked_ms is None and course.protocol:
            return other.trial
    return known.id
