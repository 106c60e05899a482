"""Clinicians refer patients to the other hospital, which accepts or declines, and reports a critical result."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final, Self

from consilium.testkit.simulation import inboxes
from consilium.testkit.simulation.actions import consents
from consilium.testkit.simulation.actions.charts import record_id_in
from consilium.testkit.simulation.actions.inputs import senders_time, stable_id
from consilium.testkit.simulation.actions.notices import FHIR, Report, send_result
from consilium.testkit.simulation.actions.people import DAY_MS, hospitals
from consilium.testkit.simulation.declarations import Action, invariant, pick, require
from consilium.testkit.simulation.inboxes import NEWS_MS_MAX, Notice, working_clinicians
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL, Answer, Fact, Item
from consilium.testkit.simulation.world import World, describe

FREQUENCY: Final = 0.25
REFERRAL_CATEGORY: Final = {"coding": [{"system": "http://snomed.info/sct", "code": "3457005"}]}
TASK_STATUSES: Final = {"accepts": "accepted", "declines": "rejected"}
STATES: Final = {"accepts": "accepted", "declines": "declined"}
URGENCY: Final = 0.4
"""The chance at each step that a consent for which a referral waits comes next."""
FOLLOWED_MS: Final = 180 * DAY_MS
"""The time for which a sender certainly waits for a referral's result."""
REPEAT_MS: Final = DAY_MS
"""How often a gateway looks at an open referral by itself."""


@dataclass
class Referral:
    """A referral, and the recipient's answer.

    Attributes:
        has_arrived: Whether the recipient has been seen to have it.
        is_answer_checked: Whether the sender has been seen to know the answer.
        has_result: Whether the recipient may have reported a result, which changes the state again.
        is_news: Whether it reached the ledger before it counted as history. It is None until no fault is in effect.
        access_times_ms: The time since which each party has been seen to have access.
    """

    notice: Notice
    request_id: str = ""
    has_arrived: bool = False
    answer: str = ""
    answered: Fact | None = None
    is_answer_checked: bool = False
    has_result: bool = False
    is_news: Answer = None
    access_times_ms: dict[str, int] = field(default_factory=dict)


class Referrals(dict[str, Referral]):
    """The referrals, by the marker in their title."""


def _readers(world: World, hospital: str, item: Item) -> list[str]:
    """Return a hospital's clinicians who are owed a referral, if the consent names the institution itself."""
    model = world.model
    if not model.covers(model.consents.values(), item.patient, hospital):
        return []
    foreign_record = Item("", item.patient, "", item.kind)
    names = working_clinicians(world, hospital)
    return [name for name in names if model.owes(name, item) and model.allows(name, foreign_record)]


def _waiting_readers(world: World, referral: Referral, hospital: str) -> list[str]:
    """Return the readers who must see the other party's step now.

    A new or confirmed consent and a lifted block take effect at once. The gateways notice that a block has expired
    only at their daily look, and they may also take that long after a vetoed death.
    """
    item, now_ms = referral.notice.item, world.model.now_ms()
    peer = item.author if hospital == referral.notice.recipient else referral.notice.recipient
    # The other party tells nothing to a hospital that is blocked in an account that it has merged with this one.
    is_silenced = any(
        world.model.is_blocked(account, hospital) is not False
        for account in world.model.other_accounts(item.patient, peer)
    )
    if is_silenced or not (readers := _readers(world, hospital, item)):
        referral.access_times_ms.pop(hospital, None)
        return []
    accounts = {item.patient, *world.model.other_accounts(item.patient, hospital)}
    may_have_lost_access = "death vetoed" in world.person(item.patient).states or any(
        block.patient in accounts
        and block.grantee == hospital
        and GENERAL in block.categories
        and not block.revoked.holds
        for block in world.model.blocks.values()
    )
    access_duration_ms = now_ms - referral.access_times_ms.setdefault(hospital, now_ms)
    return [] if may_have_lost_access and access_duration_ms <= REPEAT_MS else readers


def _is_followed(world: World, referral: Referral) -> bool:
    return world.model.now_ms() - referral.notice.sent_ms < FOLLOWED_MS


def _arrived(world: World) -> dict[str, Referral]:
    return {
        marker: referral
        for marker, referral in world.state(Referrals).items()
        if referral.has_arrived
        and _is_followed(world, referral)
        and _readers(world, referral.notice.recipient, referral.notice.item)
    }


class Refer(Action, frozen=True):
    """{clinician} refers {patient} to {recipient} ({marker})."""

    weight = 4
    clinician: str
    patient: str
    recipient: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        clinician = pick(rng, working_clinicians(world))
        recipients = [name for name in hospitals(world) if name != world.person(clinician).institution]
        return cls(clinician, pick(rng, world.model.patients), pick(rng, recipients), new_marker(rng))

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient) and working_clinicians(world, self.recipient))
        caller = world.http(self.clinician)
        item = Item(
            self.marker, self.patient, caller.institution.name, "ServiceRequest", writer=self.clinician
        )
        referral = Referral(Notice(item, world.model.now_ms(), recipient=self.recipient))
        world.model.note_referral(self.patient, item.author, self.recipient)
        inboxes.add_notice(world, referral.notice)
        world.state(Referrals)[self.marker] = referral
        request = {
            "resourceType": "ServiceRequest",
            "status": "active",
            "intent": "order",
            "category": [REFERRAL_CATEGORY],
            "code": {"text": self.marker},
            "subject": {"reference": f"Patient/{world.identity(self.patient).hex()}"},
            "authoredOn": senders_time(world).isoformat(),
            "requester": {"reference": f"Practitioner/{world.identity(self.clinician).hex()}"},
            "performer": [{"reference": f"Organization/{world.identity(self.recipient).hex()}"}],
        }
        with world.changing(item.stored):
            referral.request_id = record_id_in(await caller.post("/fhir/ServiceRequest", request))


class GrantForReferral(consents.Grant, frozen=True):
    """{patient} lets {grantee} read {scope} records for {days} days ({name})."""

    weight = 0

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return bool(world.state(Referrals)) and rng.random() < URGENCY

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        model = world.model
        grants = [(entry.patient, entry.grantee) for entry in model.consents.values()]
        missing_grants = [
            (notice.item.patient, hospital)
            for notice in (referral.notice for referral in world.state(Referrals).values())
            for hospital in (notice.recipient, notice.item.author)
            if (notice.item.patient, hospital) not in grants and model.is_active(notice.item.patient)
        ]
        return cls(f"consent {len(model.consents) + 1}", *pick(rng, missing_grants), GENERAL, 400)


class AnswerReferral(Action, frozen=True):
    """The recipient {answer} the referral {marker}."""

    weight = 12
    marker: str
    answer: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        markers = [name for name, entry in _arrived(world).items() if not (entry.answer or entry.has_result)]
        return cls(pick(rng, markers), rng.choice(("accepts", "accepts", "declines")))

    async def run(self, world: World) -> None:
        referral = require(_arrived(world).get(self.marker))
        require(not (referral.answer or referral.has_result))
        notice = referral.notice
        task = {
            "resourceType": "Task",
            "identifier": [{"system": "urn:example:tasks", "value": stable_id(self.marker)}],
            "status": TASK_STATUSES[self.answer],
            "intent": "order",
            "for": {"reference": f"Patient/{world.identity(notice.item.patient).hex()}"},
            "basedOn": [{"reference": f"ServiceRequest/{referral.request_id}"}],
        }
        referral.answer, referral.answered = self.answer, Fact()
        notice.closed_hospitals.add(notice.recipient)
        with world.changing(referral.answered):
            caller = world.http(_readers(world, notice.recipient, notice.item)[0])
            (await caller.post("/fhir/Task", task)).accepted()


class ReportOrderedResult(Action, frozen=True):
    """The recipient of the referral {referral} reports a critical {category} result for it ({marker})."""

    weight = 12
    referral: str
    category: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        markers = [name for name, entry in _arrived(world).items() if entry.answer == "accepts"]
        return cls(pick(rng, markers), rng.choice((GENERAL, GENERAL, "hiv")), new_marker(rng))

    async def run(self, world: World) -> None:
        referral = require(_arrived(world).get(self.referral))
        require(referral.answer == "accepts" and not referral.has_result)
        request, hospital = referral.notice.item, referral.notice.recipient
        clinician = _readers(world, hospital, request)[0]
        item = Item(self.marker, request.patient, hospital, "Observation", self.category, writer=clinician)
        notice = Notice(item, world.model.now_ms(), is_critical=True, orderer=request.writer)
        referral.has_result = True
        await send_result(
            world, notice, Report(clinician, FHIR, senders_time(world).isoformat(), referral.request_id)
        )


async def _missing_item(world: World, clinician: str, item: Item) -> str:
    for view in await inboxes.list_items(world, clinician):
        is_shown = any(notice.item is item for notice in inboxes.notices_in(world, view))
        if is_shown and view["kind"] == "referral" and view["is_responsible"]:
            return ""
    return f"{clinician} did not receive {describe(item)}"


async def _wrong_state(world: World, clinician: str, referral: Referral) -> str:
    states = []
    for worklist in ("open", "closed"):
        path = f"/fhir/ServiceRequest/$referrals?role=sender&state={worklist}"
        entries = (await world.http(clinician).get(path)).accepted().json.get("entry", [])
        states += [
            task["businessStatus"]["coding"][0]["code"]
            for task in (entry["resource"] for entry in entries)
            if task["focus"]["reference"].endswith(referral.request_id)
        ]
    if states == [STATES[referral.answer]]:
        return ""
    return f"the recipient {referral.answer} {describe(referral.notice.item)}, but {clinician} sees {states}"


@invariant("step")
async def both_parties_see_each_step(world: World) -> None:
    """A referral arrives once the patient's consent covers the recipient, and the answer returns likewise."""
    for referral in () if world.network.faults else world.state(Referrals).values():
        notice, item = referral.notice, referral.notice.item
        if referral.is_news is None:
            referral.is_news = world.model.now_ms() - notice.sent_ms < NEWS_MS_MAX
        if item.author not in world.members or not referral.is_news or not _is_followed(world, referral):
            continue
        # A clinician may have acknowledged the item before its arrival could be checked.
        is_awaited = not referral.has_arrived and notice.recipient not in notice.closed_hospitals
        if is_awaited and (readers := _waiting_readers(world, referral, notice.recipient)):
            await inboxes.eventually(world, partial(_missing_item, world, readers[0], item))
            referral.has_arrived = True
        is_unchecked = not (referral.is_answer_checked or referral.has_result)
        if (
            is_unchecked
            and referral.answered
            and referral.answered.holds
            and notice.recipient in world.members
            # A sender whose notices the patient has stopped does not read the answer.
            and inboxes.is_stopped(world, item.author, item.patient) is False
        ):
            for reader in _waiting_readers(world, referral, item.author)[:1]:
                await inboxes.eventually(world, partial(_wrong_state, world, reader, referral))
                referral.is_answer_checked = True
