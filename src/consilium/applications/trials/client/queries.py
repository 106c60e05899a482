"""Query a trial's public state on the ledger, from any node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from consilium.applications.trials import contract as contract
from consilium.applications.trials.contract import (
    data,
    documents,
    participants,
    randomisation,
    trial,
    version_2,
)
from consilium.applications.trials.contract.data import Reaction, TrialBatch
from consilium.applications.trials.contract.participants import Participant
from consilium.applications.trials.contract.trial import Course, Site, Trial, number_key
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.client import Session, events_of, first_position
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused


@dataclass(frozen=True, slots=True)
class TrialOverview:
    """A trial with its progress and its sites, keyed by id."""

    id: bytes
    trial: Trial
    course: Course
    sites: dict[bytes, Site]

    @property
    def registered_after_days(self) -> int | None:
        """Calendar days from the first enrolment to registration, negative if registered earlier.

        None until both have happened.
        """
        first_ms, registered_ms = self.course.first_enrolled_ms, self.course.registered_ms
        return (
            None
            if first_ms is None or registered_ms is None
            else registered_ms // DAY_MS - first_ms // DAY_MS
        )


async def look(session: Session, which: bytes) -> TrialOverview:
    """Return a trial with its progress and sites. Raises `trials.unknown` if it does not exist."""
    ledger_trial = await session.state(trial.TRIALS, which)
    if ledger_trial is None:
        raise trial.UNKNOWN(which.hex())
    site_ids = await subjects(session, which, trial.ADMITTED.name, 2)
    sites = {
        site_id: site for site_id in site_ids if (site := await session.state(trial.SITES, which, site_id))
    }
    return TrialOverview(which, ledger_trial, await course(session, which), sites)


async def course(session: Session, trial_id: bytes) -> Course:
    """Return a trial's progress."""
    return await session.state(trial.COURSES, trial_id) or Course()


def form_to_sign(progress: Course, requested_form: int | None, time_ms: int) -> int:
    """Return the requested consent form version, or else the current one. Raises as `documents.require_form`."""
    current_form = documents.in_force(progress, time_ms)
    form_version = requested_form or (current_form.form if current_form else 1)
    documents.require_form(progress, form_version, time_ms)
    return form_version


async def people(session: Session, which: bytes) -> dict[bytes, Participant]:
    """Return every participant who ever consented, keyed by id in order of consent.

    Raises:
        Refused: `rpc.behind` if the node's history starts after some of them.
    """
    participant_ids = await subjects(session, which, participants.CONSENTED.name, 0)
    ledger_participants = await find_participants(session, participant_ids)
    participants_by_id = {
        participant_id: ledger_participant
        for participant_id, ledger_participant in zip(participant_ids, ledger_participants, strict=True)
        if ledger_participant is not None
    }
    randomised_count = sum(
        ledger_participant.place is not None for ledger_participant in participants_by_id.values()
    )
    if randomised_count < (await course(session, which)).randomised:
        raise Refused("rpc.behind", "this node does not have the whole history: use another node")
    return participants_by_id


async def find_participants(
    session: Session, participant_ids: Sequence[bytes], *, is_for_site: bool = False
) -> list[Participant | None]:
    """Return participants with their current keys and consents, and None for each id that has never consented.

    With `is_for_site`, a form that a new key has signed counts immediately. The site saw that signature, and its
    visits must continue during the waiting period.
    """
    if not participant_ids:
        return []
    # The replacements come first, because completing one deletes it and changes the participant.
    replacements = await session.states(version_2.REPLACEMENTS, participant_ids)
    found_participants = await session.states(participants.PARTICIPANTS, participant_ids)
    now_ms = await session.tip_ms() if any(replacements) else 0
    for index, (stored, replacement) in enumerate(zip(found_participants, replacements, strict=True)):
        if stored is not None and replacement is not None:
            form = max(stored.form, replacement.form) if is_for_site else stored.form
            found_participants[index] = version_2.as_of(replace(stored, form=form), replacement, now_ms)
    return found_participants


async def waiting_replacement(session: Session, participant_id: bytes) -> version_2.KeyReplacement | None:
    """Return the participant's new key if its waiting period has not ended, and otherwise None."""
    replacement = await session.state(version_2.REPLACEMENTS, participant_id)
    return replacement if replacement is not None and await session.tip_ms() < replacement.ready_ms else None


async def is_old_key(session: Session, participant_id: bytes, key: bytes) -> bool:
    """Return whether a participant's key has been replaced, but can still withdraw them."""
    # The stored key comes first, because completing a replacement moves it to the old keys.
    stored_participant = await session.state(participants.PARTICIPANTS, participant_id)
    if (await participant(session, participant_id)).key == key:
        return False
    is_stored_key = stored_participant is not None and stored_participant.key == key
    return is_stored_key or await session.state(version_2.OLD_KEYS, participant_id, key) is not None


async def participant(session: Session, participant_id: bytes, *, is_for_site: bool = False) -> Participant:
    """Return a participant as `find_participants` does. Raises `trials.no_consent` if they never consented."""
    (ledger_participant,) = await find_participants(session, [participant_id], is_for_site=is_for_site)
    if ledger_participant is None:
        raise participants.NO_CONSENT(f"{participant_id.hex()} has not signed a consent form")
    return ledger_participant


async def participant_for_key(session: Session, key: ParticipantKey) -> tuple[bytes, Participant]:
    """Return the participant that an original or replacement key belongs to. Raises `trials.no_consent`."""
    replacement = await session.state(participants.SPEAKERS, key.participant)
    participant_id = key.participant if replacement is None else replacement.participant
    return participant_id, await participant(session, participant_id)


async def batches(session: Session, trial_id: bytes, site_id: bytes) -> list[TrialBatch]:
    """Return the ledger's records of a site's data batches. Raises `trials.unknown` or `rpc.behind`."""
    ledger_site = await session.state(trial.SITES, trial_id, site_id)
    if ledger_site is None:
        raise trial.UNKNOWN(f"{site_id.hex()} is not a site of this trial")
    keys = [
        data.BATCHES.key(trial_id, site_id, number_key(number + 1)) for number in range(ledger_site.batches)
    ]
    raw_batches = await session.rpc.states(keys) if keys else []
    if None in raw_batches:
        raise Refused("rpc.behind", "the node answered from two different heights")
    return [data.BATCHES.decode(raw) for raw in raw_batches if raw is not None]


async def forms(session: Session, trial_id: bytes) -> dict[int, documents.TrialPaper]:
    """Return all versions of the consent form, keyed by number."""
    count = (await course(session, trial_id)).drafts
    versions = [
        await session.state(documents.PAPERS, *documents.paper_key(trial_id, "form", index + 1))
        for index in range(count)
    ]
    return {number: version for number, version in enumerate(versions, start=1) if version is not None}


async def registrations(session: Session, trial_id: bytes) -> list[documents.TrialRegistration]:
    """Return a trial's registrations in chronological order."""
    count = (await course(session, trial_id)).registrations
    stored_registrations = [
        await session.state(documents.REGISTRATIONS, trial_id, number_key(index + 1))
        for index in range(count)
    ]
    return [registration for registration in stored_registrations if registration is not None]


async def reactions(session: Session, trial_id: bytes) -> dict[bytes, Reaction]:
    """Return the adverse reactions that the sponsor recorded, keyed by id."""
    reaction_ids = await subjects(session, trial_id, data.ALERTED.name, 0)
    stored_reactions = await session.states(data.REACTIONS, reaction_ids) if reaction_ids else []
    return {
        reaction_id: reaction
        for reaction_id, reaction in zip(reaction_ids, stored_reactions, strict=True)
        if reaction is not None
    }


async def seeds(session: Session, ledger_trial: Trial, trial_id: bytes) -> list[randomisation.TrialSeed]:
    """Return the seed commitments in provider order. Raises `trials.unknown` if one is missing."""
    provider_ids = trial.drawing_of(ledger_trial).seeders
    commitments = [
        await session.state(randomisation.SEEDS, trial_id, provider_id) for provider_id in provider_ids
    ]
    missing_provider_ids = [
        provider_id
        for provider_id, commitment in zip(provider_ids, commitments, strict=True)
        if commitment is None
    ]
    if missing_provider_ids:
        raise trial.UNKNOWN(f"{missing_provider_ids[0].hex()} has not committed a seed yet")
    return [commitment for commitment in commitments if commitment is not None]


async def subjects(
    session: Session, trial_id: bytes | None, event_name: str, subject_index: int
) -> list[bytes]:
    """Return the distinct ids at `subjects[subject_index]` of a trial's ledger events named `event_name`. If `trial_id`
    is None, search the events of all trials.
    """
    start_position = await first_position(session.rpc)
    distinct_subjects: dict[bytes, None] = {}
    async for notification in events_of(session.rpc, (event_name,), trial_id, start_position):
        distinct_subjects[notification.event.subjects[subject_index]] = None
    return list(distinct_subjects)
