"""A trial as it stands: what the ledger knows of it, from any node."""

from __future__ import annotations

from dataclasses import dataclass

from consilium.applications.trials import contract as contract
from consilium.applications.trials.contract import data, documents, participants, randomisation, trial
from consilium.applications.trials.contract.data import Reaction, TrialBatch
from consilium.applications.trials.contract.participants import Participant
from consilium.applications.trials.contract.trial import Course, Site, Trial, place_of
from consilium.applications.trials.model.participant_key import Slip
from consilium.client import Session, events_of, first_position
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused


@dataclass(frozen=True, slots=True)
class Known:
    """A trial, how far it is, and its sites by their ids."""

    id: bytes
    trial: Trial
    course: Course
    sites: dict[bytes, Site]

    @property
    def registered_after_days(self) -> int | None:
        """How many days after the first enrolment the trial was registered, by the calendar; below zero: before it.
        None where one of both has not happened."""
        first_ms, registered_ms = self.course.first_enrolled_ms, self.course.registered_ms
        return (
            None
            if first_ms is None or registered_ms is None
            else registered_ms // DAY_MS - first_ms // DAY_MS
        )


async def look(session: Session, which: bytes) -> Known:
    """Raises Refused `trials.unknown`."""
    found = await session.state(trial.TRIALS, which)
    if found is None:
        raise trial.UNKNOWN(which.hex())
    places = await subjects(session, which, trial.ADMITTED.name, 2)
    sites = {one: site for one in places if (site := await session.state(trial.SITES, which, one))}
    return Known(which, found, await course(session, which), sites)


async def course(session: Session, which: bytes) -> Course:
    """How far a trial is."""
    return await session.state(trial.COURSES, which) or Course()


def form_to_sign(known: Course, named: int | None, time_ms: int) -> int:
    """The version that somebody names, or else the one in force. Raises Refused as `papers.require_form`."""
    current = documents.in_force(known, time_ms)
    form = named or (current.form if current else 1)
    documents.require_form(known, form, time_ms)
    return form


async def people(session: Session, which: bytes) -> dict[bytes, Participant]:
    """Everybody who ever consented, by their ids, in the order in which they did. Raises Refused `rpc.behind` where the
    node's chain began after some of them."""
    ids = await subjects(session, which, participants.CONSENTED.name, 0)
    found = await session.states(participants.PARTICIPANTS, ids) if ids else []
    known = {one: each for one, each in zip(ids, found, strict=True) if each is not None}
    placed = sum(one.place is not None for one in known.values())
    if placed < (await course(session, which)).randomised:
        raise Refused("rpc.behind", "this node does not know the whole history: ask another")
    return known


async def participant(session: Session, who: bytes) -> Participant:
    """Raises Refused `trials.no_consent`."""
    found = await session.state(participants.PARTICIPANTS, who)
    if found is None:
        raise participants.NO_CONSENT(f"{who.hex()} has signed nothing")
    return found


async def speaker(session: Session, own: Slip) -> tuple[bytes, Participant]:
    """For whom a slip speaks, also where it took the place of an earlier one. Raises Refused `trials.no_consent`."""
    later = await session.state(participants.SPEAKERS, own.participant)
    who = own.participant if later is None else later.participant
    return who, await participant(session, who)


async def batches(session: Session, which: bytes, site: bytes) -> list[TrialBatch]:
    """A site's data, as the ledger has it. Raises Refused `trials.unknown`, `rpc.behind`."""
    known = await session.state(trial.SITES, which, site)
    if known is None:
        raise trial.UNKNOWN(f"{site.hex()} is no site")
    keys = [data.BATCHES.key(which, site, place_of(number + 1)) for number in range(known.batches)]
    found = await session.rpc.states(keys) if keys else []
    if None in found:
        raise Refused("rpc.behind", "the node answered of two heights")
    return [data.BATCHES.decode(one) for one in found if one is not None]


async def forms(session: Session, which: bytes) -> dict[int, documents.TrialPaper]:
    """All versions of the form, by their numbers."""
    count = (await course(session, which)).drafts
    found = [
        await session.state(documents.PAPERS, *documents.paper_key(which, "form", one + 1))
        for one in range(count)
    ]
    return {number: one for number, one in enumerate(found, start=1) if one is not None}


async def registrations(session: Session, which: bytes) -> list[documents.TrialRegistration]:
    """What was registered, in the order of time."""
    count = (await course(session, which)).registrations
    found = [await session.state(documents.REGISTRATIONS, which, place_of(one + 1)) for one in range(count)]
    return [one for one in found if one is not None]


async def reactions(session: Session, which: bytes) -> dict[bytes, Reaction]:
    """Reactions of which the sponsor learnt, by their ids."""
    ids = await subjects(session, which, data.ALERTED.name, 0)
    found = await session.states(data.REACTIONS, ids) if ids else []
    return {one: each for one, each in zip(ids, found, strict=True) if each is not None}


async def seeds(session: Session, known: Trial, which: bytes) -> list[randomisation.TrialSeed]:
    """The seeds that are committed, in the order in which the trial names who gives them."""
    seeders = trial.drawing_of(known).seeders
    found = [await session.state(randomisation.SEEDS, which, one) for one in seeders]
    missing = [one for one, each in zip(seeders, found, strict=True) if each is None]
    if missing:
        raise trial.UNKNOWN(f"no seed of {missing[0].hex()} yet")
    return [one for one in found if one is not None]


async def subjects(session: Session, which: bytes | None, kind: str, place: int) -> list[bytes]:
    """The subject at a place of all events of a kind about a trial or an institution, or about any; each once."""
    after = await first_position(session.rpc)
    found: dict[bytes, None] = {}
    async for item in events_of(session.rpc, (kind,), which, after):
        found[item.event.subjects[place]] = None
    return list(found)
