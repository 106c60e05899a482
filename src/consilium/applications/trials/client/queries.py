"""Query a trial's public state on the ledger, from any node."""

from __future__ import annotations

from dataclasses import dataclass

from consilium.applications.trials import contract as contract
from consilium.applications.trials.contract import data, documents, participants, randomisation, trial
from consilium.applications.trials.contract.data import Reaction, TrialBatch
from consilium.applications.trials.contract.participants import Participant
from consilium.applications.trials.contract.trial import Course, Site, Trial, place_of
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
    found = await session.state(trial.TRIALS, which)
    if found is None:
        raise trial.UNKNOWN(which.hex())
    places = await subjects(session, which, trial.ADMITTED.name, 2)
    sites = {one: site for one in places if (site := await session.state(trial.SITES, which, one))}
    return TrialOverview(which, found, await course(session, which), sites)


async def course(session: Session, which: bytes) -> Course:
    """Return a trial's progress."""
    return await session.state(trial.COURSES, which) or Course()


def form_to_sign(known: Course, named: int | None, time_ms: int) -> int:
    """Return the named consent form version, or else the current one. Raises as `documents.require_form`."""
    current = documents.in_force(known, time_ms)
    form = named or (current.form if current else 1)
    documents.require_form(known, form, time_ms)
    return form


async def people(session: Session, which: bytes) -> dict[bytes, Participant]:
    """Return every participant who ever consented, keyed by id in order of consent.

    Raises:
        Refused: `rpc.behind` if the node's history starts after some of them.
    """
    ids = await subjects(session, which, participants.CONSENTED.name, 0)
    found = await session.states(participants.PARTICIPANTS, ids) if ids else []
    known = {one: each for one, each in zip(ids, found, strict=True) if each is not None}
    placed = sum(one.place is not None for one in known.values())
    if placed < (await course(session, which)).randomised:
        raise Refused("rpc.behind", "this node does not have the whole history: use another node")
    return known


async def participant(session: Session, who: bytes) -> Participant:
    """Return a participant. Raises `trials.no_consent` if they never consented."""
    found = await session.state(participants.PARTICIPANTS, who)
    if found is None:
        raise participants.NO_CONSENT(f"{who.hex()} has signed nothing")
    return found


async def participant_for_key(session: Session, own: ParticipantKey) -> tuple[bytes, Participant]:
    """Return the participant that an original or replacement key belongs to. Raises `trials.no_consent`."""
    later = await session.state(participants.SPEAKERS, own.participant)
    who = own.participant if later is None else later.participant
    return who, await participant(session, who)


async def batches(session: Session, which: bytes, site: bytes) -> list[TrialBatch]:
    """Return the ledger's records of a site's data batches. Raises `trials.unknown` or `rpc.behind`."""
    known = await session.state(trial.SITES, which, site)
    if known is None:
        raise trial.UNKNOWN(f"{site.hex()} is not a site of this trial")
    keys = [data.BATCHES.key(which, site, place_of(number + 1)) for number in range(known.batches)]
    found = await session.rpc.states(keys) if keys else []
    if None in found:
        raise Refused("rpc.behind", "the node answered from two different heights")
    return [data.BATCHES.decode(one) for one in found if one is not None]


async def forms(session: Session, which: bytes) -> dict[int, documents.TrialPaper]:
    """Return all versions of the consent form, keyed by number."""
    count = (await course(session, which)).drafts
    found = [
        await session.state(documents.PAPERS, *documents.paper_key(which, "form", one + 1))
        for one in range(count)
    ]
    return {number: one for number, one in enumerate(found, start=1) if one is not None}


async def registrations(session: Session, which: bytes) -> list[documents.TrialRegistration]:
    """Return a trial's registrations in chronological order."""
    count = (await course(session, which)).registrations
    found = [await session.state(documents.REGISTRATIONS, which, place_of(one + 1)) for one in range(count)]
    return [one for one in found if one is not None]


async def reactions(session: Session, which: bytes) -> dict[bytes, Reaction]:
    """Return the adverse reactions that the sponsor recorded, keyed by id."""
    ids = await subjects(session, which, data.ALERTED.name, 0)
    found = await session.states(data.REACTIONS, ids) if ids else []
    return {one: each for one, each in zip(ids, found, strict=True) if each is not None}


async def seeds(session: Session, known: Trial, which: bytes) -> list[randomisation.TrialSeed]:
    """Return the seed commitments in provider order. Raises `trials.unknown` if one is missing."""
    seeders = trial.drawing_of(known).seeders
    found = [await session.state(randomisation.SEEDS, which, one) for one in seeders]
    missing = [one for one, each in zip(seeders, found, strict=True) if each is None]
    if missing:
        raise trial.UNKNOWN(f"{missing[0].hex()} has not committed a seed yet")
    return [one for one in found if one is not None]


async def subjects(session: Session, which: bytes | None, kind: str, place: int) -> list[bytes]:
    """Return the distinct subjects at index `place` of all `kind` events about `which`, or about anything if None."""
    after = await first_position(session.rpc)
    found: dict[bytes, None] = {}
    async for item in events_of(session.rpc, (kind,), which, after):
        found[item.event.subjects[place]] = None
    return list(found)
