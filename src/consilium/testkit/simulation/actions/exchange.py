"""Hospitals admit the same people and their twins, find them at each other, record their choices and undo links.

These patients have no wallets, so this module has its own model. The exchange works in the background. A change
therefore counts only after `Settle` has seen its effect, and from then on it must hold even during faults.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from itertools import permutations
from random import Random
from typing import Final, Self

from consilium.client.operations.charts import erasure
from consilium.client.operations.consent import sharing
from consilium.contracts.network.rules import SHARING_VERSION_MIN
from consilium.database import Database, open_database
from consilium.database.exchange import matches
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.testkit.simulation.actions import inputs
from consilium.testkit.simulation.actions.people import DAY_MS, hire
from consilium.testkit.simulation.approvals import approve_proposal, open_proposals, vote
from consilium.testkit.simulation.declarations import (
    DRAINED,
    ONLY_ALLOWED,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.facts import Answer, is_disturbed
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.2
RIGHT_LINKS: Final = "only the same person's accounts are linked, and no undone link returns"
HOSPITALS: Final = ("North", "South", "East")
AUTHORITIES: Final = {"North": "2.999.7.1", "South": "2.999.7.2", "East": "2.999.7.3"}
PEOPLE: Final = {
    "Mirela": ("Dorvasel", "19720821", "536-20-1010"),
    "Marela": ("Dorvasel", "19720821", "536-20-1011"),
    "Edith": ("Lindqvist", "19480302", "412-73-5284"),
}
"""Each person's family name, birth date and national number. Mirela and Marela are twins."""
CARE_MS: Final = 20 * DAY_MS
"""For this long after an admission, the hospital certainly treats the patient."""
SETTLE_PAUSES_S: Final = (4, 5, 10, 20, 40, 70, 70, 70)
"""The waits for the exchange, which repeats a failed step within a minute."""
SETTLE_CHANCE: Final = 0.3
EARLY_ACCOUNTS: Final = 4
ADMISSION_CHANCE: Final = 0.6
"""The chance of an admission at each step, until there are `EARLY_ACCOUNTS`, so that a short story has links."""
UNDO_CHANCE: Final = 0.12


@dataclass
class Registration:
    """A person's account at one hospital, whose only allergy is `marker`. An answer is None after a failed attempt."""

    marker: str
    admitted_ms: int = 0
    is_stored: Answer = None
    is_erased: Answer = False
    account: bytes = b""


@dataclass
class Traveller:
    """A person whom several hospitals may have registered.

    Attributes:
        is_sharing: Whether her choice or the members' default lets providers share her records.
        refused_at: The hospitals that may have recorded a refusal that still stands.
        undone: The pairs of hospitals whose link was undone, and whether that is certain.
        closed: The pairs of a reader and a holder between which sharing was seen to have ended.
    """

    is_sharing: Answer
    registrations: dict[str, Registration] = field(default_factory=dict)
    may_have_agreed: bool = False
    refused_at: set[str] = field(default_factory=set)
    agreed_at: set[str] = field(default_factory=set)
    undone: dict[frozenset[str], bool] = field(default_factory=dict)
    closed: set[tuple[str, str]] = field(default_factory=set)


@dataclass
class Exchange:
    """The model. `default` is empty until the members have voted."""

    default: str = ""
    travellers: dict[str, Traveller] = field(default_factory=dict)
    is_settled: bool = True


def _has_fault(world: World) -> bool:
    return bool(world.network.faults) or is_disturbed()


def _registered(world: World) -> list[tuple[str, str]]:
    """Return the people and members that certainly have an account."""
    return [
        (name, hospital)
        for name, traveller in world.state(Exchange).travellers.items()
        for hospital, registration in traveller.registrations.items()
        if registration.is_stored and registration.is_erased is False and hospital in world.members
    ]


@contextmanager
def _database(world: World, hospital: str) -> Iterator[Database]:
    member = world.institution(hospital)
    with open_database(member.config(), member.wallet) as database:
        yield database


def _find_account(world: World, name: str, hospital: str) -> bytes:
    """Return the account that a hospital has opened for a person, or empty bytes."""
    registration = world.state(Exchange).travellers[name].registrations[hospital]
    if not registration.account and hospital in world.members:
        number = {"type": {"coding": [{"code": "MR"}]}, "system": f"urn:oid:{AUTHORITIES[hospital]}"}
        keys = says_who({"identifier": [number | {"value": name}]}).keys
        with _database(world, hospital) as database:
            known = [person.identity for key in keys for person in IntakeJournal(database).known_by(key)]
        registration.account = next(iter(known), b"")
    return registration.account


def _may_read(world: World, traveller: Traveller, reader: str, holder: str) -> Answer:
    """Return whether a hospital's chart has the allergy from another one, once the exchange has done its work."""
    own, other = traveller.registrations[reader], traveller.registrations[holder]
    if other.is_erased or traveller.undone.get(frozenset((reader, holder))):
        return False
    # A choice does not cross an undone link, and such a link sends her other links to a reviewer.
    if traveller.undone or any(hospital not in world.members for hospital in traveller.registrations):
        return None
    if not traveller.is_sharing:
        return traveller.is_sharing
    is_treated = world.model.now_ms() < own.admitted_ms + CARE_MS
    return True if is_treated and other.is_stored and other.is_erased is False else None


async def _read_chart(world: World, name: str, hospital: str) -> set[str]:
    """Read a person's allergies, check that none is forbidden, and return the hospitals that they come from."""
    exchange, account = world.state(Exchange), require(_find_account(world, name, hospital))
    doctor, path = world.http(_employee(hospital)), f"/fhir/AllergyIntolerance?patient={account.hex()}"
    if (
        "gateway.ended" in (reply := await doctor.get(path)).text
    ):  # A repeated search does not renew the access.
        (await doctor.get(f"/fhir/Patient/{account.hex()}")).accepted()
        reply = await doctor.get(path)
    markers, holders = markers_in(reply.accepted().body), set()
    for owner, traveller in exchange.travellers.items():
        for holder, registration in traveller.registrations.items():
            if registration.marker not in markers:
                continue
            is_unasked = exchange.default == "opt-in" and not traveller.may_have_agreed and holder != hospital
            if owner != name or is_unasked or (hospital, holder) in traveller.closed:
                raise Violation(
                    ONLY_ALLOWED, f"{name}'s chart at {hospital} has {owner}'s allergy from {holder}"
                )
            holders.add(holder)
    return holders


async def _unfinished_work(world: World) -> str:
    """Describe a chart that differs from the model, or return an empty string."""
    for name, hospital in _registered(world):
        traveller, holders = world.state(Exchange).travellers[name], await _read_chart(world, name, hospital)
        for holder in traveller.registrations:
            is_expected = holder == hospital or _may_read(world, traveller, hospital, holder)
            if is_expected is not None and is_expected != (holder in holders):
                return f"{name}'s chart at {hospital} {'lacks' if is_expected else 'has'} the allergy from {holder}"
        if traveller.is_sharing is False and traveller.refused_at and not traveller.undone:
            choice = await sharing.choice_of(
                world.institution(hospital).session, _find_account(world, name, hospital)
            )
            if all(hospital in world.members for hospital in traveller.registrations) and not (
                choice and choice.decision == "refused"
            ):
                return f"{name}'s refusal has not reached {hospital}"
    return ""


def _wrong_link(world: World) -> str:
    """Describe a link to another person, or a chain of links across an undone one, or return an empty string."""
    for name, traveller in world.state(Exchange).travellers.items():
        if any(hospital not in world.members for hospital in traveller.registrations):
            continue
        hospitals_by_account = {
            _find_account(world, name, hospital): hospital for hospital in traveller.registrations
        }
        linked_hospitals: dict[str, set[str]] = {}
        for hospital in (hospital for person, hospital in _registered(world) if person == name):
            accounts = _linked_accounts(world, name, hospital)
            if not accounts <= hospitals_by_account.keys():
                return f"{hospital} has linked {name} to another person"
            linked_hospitals[hospital] = {hospital, *(hospitals_by_account[account] for account in accounts)}
        for hospital, group in linked_hospitals.items():
            if joined := next(
                (pair for pair, is_certain in traveller.undone.items() if is_certain and pair <= group), None
            ):
                return f"{hospital} joins {name}'s accounts at {' and '.join(sorted(joined))}, whose link was undone"
    return ""


def _linked_accounts(world: World, name: str, hospital: str) -> set[bytes]:
    account = _find_account(world, name, hospital)
    with _database(world, hospital) as database, database.read() as transaction:
        return {match.other for match in matches.of_account(transaction, account) if match.state == "linked"}


async def _settle(world: World) -> None:
    exchange = world.state(Exchange)
    for pause_s in SETTLE_PAUSES_S:
        await world.network.pause(pause_s)
        wrong_link, unfinished_work = _wrong_link(world), await _unfinished_work(world)
        if not (wrong_link or unfinished_work):
            break
    else:
        raise Violation(RIGHT_LINKS, wrong_link) if wrong_link else Violation(DRAINED, unfinished_work)
    for traveller in exchange.travellers.values():
        traveller.closed |= {
            (reader, holder)
            for reader, holder in permutations(traveller.registrations, 2)
            if traveller.registrations[reader].is_stored
            and traveller.registrations[holder].is_stored
            and _may_read(world, traveller, reader, holder) is False
        }
    exchange.is_settled = True


def _employee(hospital: str) -> str:
    return f"{hospital}-admissions"


class ChooseDefault(Action, frozen=True):
    """The members vote for {default}, and three of them put an employee at the admissions desk."""

    weight = 0
    is_interruptible = False
    is_preparation = True
    default: str

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return not world.state(Exchange).default

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        cls._require_possible(world)
        return cls(rng.choice(("opt-in", "opt-out")))

    @staticmethod
    def _require_possible(world: World) -> None:
        network = world.network
        require(network.protocol >= SHARING_VERSION_MIN and not network.faults)
        require(not world.state(Exchange).default and {*HOSPITALS} <= {*world.members})

    async def run(self, world: World) -> None:
        self._require_possible(world)
        for hospital in HOSPITALS:
            await hire(world, _employee(hospital), hospital, "clinician", "recovery.receptionist")
        proposer, *voters = world.network.members
        providers = [word for name in HOSPITALS for word in ("--provider", world.identity(name).hex())]
        earlier_proposals = await open_proposals(world, proposer)
        await vote(world, proposer, "sharing", self.default, *providers)
        (proposal,) = {*await open_proposals(world, proposer)} - {*earlier_proposals}
        world.model.is_opt_out = self.default == "opt-out"
        await approve_proposal(world, proposal, voters)
        world.state(Exchange).default = self.default


class Admit(Action, frozen=True):
    """{hospital}'s feed admits {name} ({marker})."""

    weight = 4
    name: str
    hospital: str
    marker: str

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return len(_registered(world)) < EARLY_ACCOUNTS and rng.random() < ADMISSION_CHANCE

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(world.state(Exchange).default)
        # Most admissions are Mirela's, so that a short story reaches several accounts of one person.
        (name,) = rng.choices(list(PEOPLE), (4, 1, 1))
        return cls(name, rng.choice(HOSPITALS), new_marker(rng))

    async def run(self, world: World) -> None:
        exchange, institution = world.state(Exchange), world.institution(self.hospital)
        require(exchange.default)
        traveller = exchange.travellers.setdefault(self.name, Traveller(exchange.default == "opt-out"))
        registration = traveller.registrations.setdefault(self.hospital, Registration(self.marker))
        require(registration.is_erased is False)
        exchange.is_settled, admitted_ms = False, world.model.now_ms()
        await inputs.send_message(institution, self._message(world, registration.marker))
        registration.is_stored, registration.admitted_ms = True, admitted_ms

    def _message(self, world: World, allergy: str) -> bytes:
        inputs.next_second(world)
        now, (family, born, number) = f"{inputs.senders_time(world):{inputs.HL7_TIME}}", PEOPLE[self.name]
        hospital, visit = self.hospital, inputs.stable_id(self.marker)
        identifiers = (
            f"{self.name}^^^&{AUTHORITIES[hospital]}&ISO^MR~{number}^^^SSA&2.16.840.1.113883.4.1&ISO^SS"
        )
        segments = (
            f"MSH|^~\\&|HIS|{hospital}|CONS|{hospital}|{now}||ADT^A01|{visit}|P|2.5.1",
            f"EVN|A01|{now}",
            f"PID|1||{identifiers}||{family}^{self.name}||{born}|F",
            f"PV1|1|I|W3^12^1{'|' * 16}{visit}{'|' * 25}{now}",
            f"AL1|1|DA|^{allergy}|SV|Anaphylaxis",
        )
        return "".join(f"{segment}\r" for segment in segments).encode()


class _AtHospital(Action, frozen=True):
    """An action about the account that `hospital` has for a person."""

    name: str
    hospital: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(*pick(rng, _registered(world)))

    def find(self, world: World) -> tuple[Traveller, bytes]:
        """Return the person and her account, or skip the action."""
        require((self.name, self.hospital) in _registered(world))
        account = require(_find_account(world, self.name, self.hospital))
        return world.state(Exchange).travellers[self.name], account

    async def record_choice(self, world: World, account: bytes, decision: str) -> int:
        """Send a signed form from the desk, and return the HTTP status. Only a standing refusal may refuse it."""
        world.state(Exchange).is_settled = False
        inputs.next_second(world)
        form_id = uuid.uuid5(uuid.NAMESPACE_URL, str(inputs.senders_time(world))).hex
        form = {"form": form_id, "decision": decision, "evidence": "signed"}
        reply = await world.http(_employee(self.hospital)).post(
            f"/staff/sharing/{account.hex()}/choice", form
        )
        return reply.status if "sharing.refusal_stands" in reply.text else reply.accepted().status


class ReadChart(_AtHospital, frozen=True):
    """A doctor at {hospital} reads {name}'s allergies."""

    weight = 2

    async def run(self, world: World) -> None:
        self.find(world)
        await _read_chart(world, self.name, self.hospital)


class Refuse(_AtHospital, frozen=True):
    """{name} refuses to share, at {hospital}'s desk."""

    weight = 2

    async def run(self, world: World) -> None:
        traveller, account = self.find(world)
        if traveller.is_sharing is not False or not traveller.refused_at:
            traveller.is_sharing = None
        traveller.refused_at.add(self.hospital)
        await self.record_choice(world, account, "refused")
        traveller.is_sharing = False


class Agree(_AtHospital, frozen=True):
    """{name} agrees to share, at {hospital}'s desk."""

    weight = 4

    async def run(self, world: World) -> None:
        traveller, account = self.find(world)
        may_lift = traveller.refused_at <= {self.hospital}
        is_refusal_known = (
            world.state(Exchange).is_settled and traveller.is_sharing is False and not traveller.undone
        )
        if not may_lift and is_refusal_known and not _has_fault(world):
            # The agreement waits for one at a second provider, which may then lift the refusal.
            require(traveller.agreed_at <= {self.hospital})
            traveller.agreed_at.add(self.hospital)
            if await self.record_choice(world, account, "agreed") == HTTPStatus.OK:
                raise Violation(
                    ONLY_ALLOWED, f"{self.hospital} lifted a refusal that another hospital recorded"
                )
            return
        require(may_lift)
        traveller.is_sharing, traveller.may_have_agreed = None, True
        traveller.closed = {pair for pair in traveller.closed if _may_read(world, traveller, *pair) is False}
        status = await self.record_choice(world, account, "agreed")
        if status >= HTTPStatus.BAD_REQUEST:
            raise Violation(DRAINED, f"{self.hospital} cannot record {self.name}'s agreement")
        if status == HTTPStatus.OK:
            traveller.is_sharing, traveller.refused_at = True, set()


class EraseAccount(_AtHospital, frozen=True):
    """{hospital} erases {name}'s account at her request."""

    weight = 0.7
    is_interruptible = False

    async def run(self, world: World) -> None:
        require(not world.network.faults)
        await _settle(world)
        traveller, account = self.find(world)
        with _database(world, self.hospital) as database:
            wallets = ManagedWallets(database)
            wallet = wallets.paired(wallets.open(require(wallets.of_account(account)), lambda: ""))
        world.state(Exchange).is_settled = False
        await erasure.request(
            world.network.session(world.institution(self.hospital), wallet), "consent-withdrawn"
        )
        traveller.registrations[self.hospital].is_erased = True
        if traveller.is_sharing and traveller.may_have_agreed:
            traveller.is_sharing = None  # Her agreement may have been recorded for this account.


class UndoLink(Action, frozen=True):
    """{hospital} undoes the link between its account for {name} and the one at {other}."""

    weight = 2
    name: str
    hospital: str
    other: str

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return bool(cls._likely_links(world)) and rng.random() < UNDO_CHANCE

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(*pick(rng, cls._likely_links(world)))

    @staticmethod
    def _likely_links(world: World) -> list[tuple[str, str, str]]:
        travellers = world.state(Exchange).travellers
        return [
            (name, hospital, other)
            for (name, hospital), (other_name, other) in permutations(_registered(world), 2)
            if name == other_name and travellers[name].is_sharing and not travellers[name].undone
        ]

    async def run(self, world: World) -> None:
        require({(self.name, self.hospital), (self.name, self.other)} <= {*_registered(world)})
        traveller, pair = world.state(Exchange).travellers[self.name], frozenset((self.hospital, self.other))
        account, other = (
            _find_account(world, self.name, hospital) for hospital in (self.hospital, self.other)
        )
        require(account and other in _linked_accounts(world, self.name, self.hospital))
        world.state(Exchange).is_settled = False
        traveller.undone.setdefault(pair, False)
        # A refusal that was copied through the link ends with it.
        traveller.closed = {
            closed for closed in traveller.closed if _may_read(world, traveller, *closed) is False
        }
        (
            await world.http(_employee(self.hospital)).post(
                f"/staff/matches/{account.hex()}/{other.hex()}/undo"
            )
        ).accepted()
        traveller.undone[pair] = True


class Settle(Action, frozen=True):
    """The exchange finishes its work, and every hospital reads its patients' allergies."""

    weight = 0
    is_interruptible = False

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return (
            not world.state(Exchange).is_settled and not world.network.faults and rng.random() < SETTLE_CHANCE
        )

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls()

    async def run(self, world: World) -> None:
        require(not world.network.faults)
        await _settle(world)


@invariant("end")
async def every_chart_follows_the_links_and_the_choices(world: World) -> None:
    if world.state(Exchange).travellers:
        await _settle(world)
