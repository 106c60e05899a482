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
"""An async function that returns a person's 32-byte pseudonymous tag for a trial, which detects duplicate enrolment."""


def tagger(
    session: Session,
    number: OfficialNumber,
    members: Sequence[Member],
    *,
    partial: bool = False,
    patient: bytes | None = None,
) -> Tagger:
    """Return a function that obtains a person's tags. That function raises the errors of `enrolment_tags.obtain`.

    `members` evaluate the OPRF. With `partial`, a site that does not respond is skipped. `patient` is the
    person's account, whose erasure then destroys the link.
    """

    async def tag(trial_id: bytes) -> bytes:
        async def is_enrolled(enrolment_tag: bytes) -> bool:
            return await session.state(TAGS, trial_id, enrolment_tag) is not None

        overview = await queries.look(session, trial_id)
        entitling_trial_id = await _entitling_trial(session, overview)
        return await enrolment_tags.obtain(
            session,
            _scope(overview),
            number,
            members,
            via=entitling_trial_id,
            is_enrolled=is_enrolled,
            partial=partial,
            patient=patient,
        )

    return tag


async def lookups(
    session: Session, key: ParticipantKey, members: Sequence[Member] = ()
) -> enrolment_tags.TagReport:
    """Return who looked up a participant by their national identifier. Raises `trials.no_consent`."""
    participant_id, participant = await queries.participant_for_key(session, key)
    scope = _scope(await queries.look(session, participant.trial))
    return await enrolment_tags.lookups(session, scope, participant_id, key.signing, members)


async def unlink(session: Session, key: ParticipantKey, members: Sequence[Member] = ()) -> int:
    """Destroy the link from a former participant's national identifier, as `enrolment_tags.unlink` does."""
    participant_id, participant = await queries.participant_for_key(session, key)
    scope = _scope(await queries.look(session, participant.trial))
    return await enrolment_tags.unlink(session, scope, participant_id, key.signing, members)


async def enrolled(session: Session, trial_id: bytes, get_tag: Tagger) -> Participant | None:
    """Return the participant enrolled in a trial with this identifier, or None if there is no match."""
    tag_entry = await session.state(TAGS, trial_id, await get_tag(trial_id))
    return None if tag_entry is None else await session.state(PARTICIPANTS, tag_entry.participant)


async def excluding(session: Session, trial_id: bytes, trial: Trial) -> list[Apart]:
    """Return the trials that this one excludes, and unlocked trials that exclude it.

    Both directions are needed, because a trial cannot name trials that start later.
    """
    all_trial_ids = await queries.subjects(session, None, BEGUN.name, 0)
    excluded_ids = {exclusion.trial for exclusion in trial.apart}
    exclusions = list(trial.apart)
    for other_id, other_trial in zip(
        all_trial_ids, await session.states(TRIALS, all_trial_ids) if all_trial_ids else (), strict=True
    ):
        if (
            other_trial is not None
            and other_id not in excluded_ids
            and any(exclusion.trial == trial_id for exclusion in other_trial.apart)
        ):
            progress = await queries.course(session, other_id)
            if progress.locked_ms is None:
                exclusions.append(Apart(other_id, 0))
    return exclusions


async def require_apart(
    session: Session,
    exclusions: Sequence[Apart],
    get_tag: Tagger,
    time_ms: int,
    *,
    before_ms: int | None = None,
) -> None:
    """Raise `trials.elsewhere` if the person is known to be in one of these trials or in its washout period.

    With `before_ms`, later enrolments are ignored. A data lock ends participation for everyone who is still in that
    trial.
    """
    for exclusion in exclusions:
        progress = await queries.course(session, exclusion.trial)
        # Tag requests are rate-limited, so skip a trial without participants.
        participant = await enrolled(session, exclusion.trial, get_tag) if progress.enrolled else None
        if participant is None or (before_ms is not None and participant.since_ms > before_ms):
            continue
        ended_ms = participant.since_ms if participant.state == "left" else progress.locked_ms
        if ended_ms is None:
            raise ELSEWHERE(f"they take part in {exclusion.trial.hex()}")
        days = time_ms // DAY_MS - ended_ms // DAY_MS
        if days < exclusion.days:
            raise ELSEWHERE(
                f"they left {exclusion.trial.hex()} {days} days ago; {exclusion.days} are required"
            )


def _scope(overview: queries.TrialOverview) -> enrolment_tags.Scope:
    return enrolment_tags.Scope(
        "trials", overview.id, list(overview.sites), (overview.trial.committee, overview.trial.owner)
    )


async def _entitling_trial(session: Session, overview: queries.TrialOverview) -> bytes:
    """Return the trial whose open sites include this institution, and which thus entitles it to look up this trial's
    enrolment tags. That is this trial or one related to it by an exclusion.

    If there is none, return this trial, for which the sites will refuse the request.
    """
    institution = await enrolment_tags.institution_of(session)
    site = overview.sites.get(institution)
    if site is not None and site.ended_ms is None and overview.course.locked_ms is None:
        return overview.id
    for exclusion in await excluding(session, overview.id, overview.trial):
        site, progress = (
            await session.state(SITES, exclusion.trial, institution),
            await queries.course(session, exclusion.trial),
        )
        if site is not None and site.ended_ms is None and progress.locked_ms is None and progress.protocol:
            return exclusion.trial
    return overview.id
