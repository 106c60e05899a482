"""Vaccinators record, certify and revoke doses. A dose is registered once, and a revoked card stays invalid."""

from dataclasses import dataclass, field
from datetime import date

from consilium import sdk
from consilium.testkit.simulation.actions.people import (
    HOSPITALS,
    ISSUER,
)
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    USED_ONCE,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, any_of
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    PERMIT_MS,
    BlockEmployee,
    SetUp,
    attempt_use,
    employ,
    employee,
    may_read_copy,
    may_work_on,
    read_items,
    staff_rule,
    supplied_by_caller,
    today,
)

APP = "/apps/vaccination"
VACCINES = {"influenza": "cvx|140", "hepatitis B": "cvx|189"}


@dataclass
class Dose:
    """The marker is the lot number. `cards` are the health cards that the patient has received for the dose."""

    item: Item
    vaccine: str
    day: date
    id: str = ""
    certified: Fact = field(default_factory=Fact)
    revoked: Fact = field(default_factory=Fact)
    cards: set = field(default_factory=set)

    @property
    def vaccinator(self):
        return employee(self.item.author, "vaccinator")


class Doses(dict):
    """The doses by their markers."""


def find(world, marker):
    dose = require(world.state(Doses).get(marker))
    require(dose.id and dose.item.author in world.members)
    return dose


async def check_cards(world, dose):
    """A card is valid exactly until one of its doses is revoked."""
    for card in sorted(dose.cards):
        card_doses = [other for other in world.state(Doses).values() if card in other.cards]
        caller, revocations = world.http(dose.vaccinator), [other.revoked.holds for other in card_doses]
        with supplied_by_caller(world, [other.item for other in card_doses]):
            reply = await caller.post(f"{APP}/verifications", card, {"Content-Type": "text/plain"})
        status = reply.accepted().json["cards"][0]["status"]
        if world.network.faults:
            return
        if status == "valid" and any_of(revocations):
            raise Violation(USED_ONCE, f"a card with the revoked dose {dose.item.marker} is valid")
        if status != "valid" and any_of(revocations) is False and dose.item.erased.holds is False:
            raise Violation(NOTHING_LOST, f"a card with the dose {dose.item.marker} has the status {status}")


async def read_worklist(world, hospital):
    doses = [dose for dose in world.state(Doses).values() if dose.item.author == hospital]
    # A new record replaces a revoked dose of the same day.
    items = [dose.item for dose in doses if dose.revoked.holds is False]
    await read_items(world, employee(hospital, "vaccinator"), f"{APP}/doses", items)


class Open(SetUp, frozen=True):
    """West authorises both hospitals to vaccinate, and each hires a vaccinator."""

    async def prepare(self, world):
        authority, until_ms = world.institution(ISSUER).session, world.model.now_ms() + PERMIT_MS
        for hospital in HOSPITALS:
            await sdk.vaccination.permit(
                authority, world.identity(hospital), f"{hospital} Hospital", until_ms
            )
            await employ(world, hospital, "vaccinator", "vaccination.vaccinator")


class Block(BlockEmployee, frozen=True):
    jobs = ("vaccinator",)


class Record(Action, frozen=True):
    """{patient}'s hospital tries to record a dose against {vaccine} today, from the lot {marker}."""

    weight = 2
    patient: str
    vaccine: str
    marker: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Doses) and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        return cls(pick(rng, world.model.patients), pick(rng, VACCINES), new_marker(rng))

    async def run(self, world):
        require(Open.has_run(world) and world.model.is_active(self.patient))
        hospital, doses = world.institution(self.patient).name, world.state(Doses)
        require(hospital in HOSPITALS)
        vaccinator = employee(hospital, "vaccinator")
        in_register = staff_rule(world, self.patient, [vaccinator])

        def rule(reader):
            return any_of(
                (reader.name == self.patient, in_register(reader), may_read_copy(world, reader, item))
            )

        item = world.add_item(Item(self.marker, self.patient, hospital, "Immunization", rule=rule))
        # A merged account's dose counts too, once the register has learnt of the merge.
        accounts = {self.patient, *world.model.other_accounts(self.patient, hospital)}
        is_duplicate = any_of(
            all_of(
                dose.item.stored.holds,
                dose.revoked.holds is False or None,
                dose.item.patient == self.patient or None,
            )
            for dose in doses.values()
            if dose.item.patient in accounts and (dose.vaccine, dose.day) == (self.vaccine, today(world))
        )
        require(is_duplicate is not None)
        dose = doses[self.marker] = Dose(item, self.vaccine, today(world))
        request = {
            "patient": world.identity(self.patient).hex(),
            "code": VACCINES[self.vaccine],
            "day": dose.day,
            "lot": self.marker,
        }
        is_allowed = all_of(not is_duplicate, may_work_on(world, vaccinator, item))
        with attempt_use(item.stored, is_allowed, "a second record of one vaccination"):
            dose.id = (await world.http(vaccinator).post(f"{APP}/doses", request)).accepted().json["id"]


class _OnDose(Action, frozen=True):
    marker: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, [marker for marker, dose in world.state(Doses).items() if dose.id]))


class Certify(_OnDose, frozen=True):
    """The vaccinator certifies the dose {marker}, and prints the patient's cards."""

    weight = 2

    async def run(self, world):
        dose = find(world, self.marker)
        require(dose.revoked.holds is False)
        caller, patient = world.http(dose.vaccinator), world.identity(dose.item.patient).hex()
        with attempt_use(dose.certified, may_work_on(world, dose.vaccinator, dose.item), "a certificate"):
            (await caller.post(f"{APP}/doses/{dose.id}/certificate")).accepted()
            for card in (await caller.get(f"{APP}/patients/{patient}/cards")).accepted().json:
                for other in world.state(Doses).values():
                    if other.id in card["doses"]:
                        other.cards.add(card["jws"])


class Revoke(_OnDose, frozen=True):
    """The vaccinator revokes the certificate of the dose {marker}."""

    weight = 0.7

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, [marker for marker, dose in world.state(Doses).items() if dose.certified.holds]))

    async def run(self, world):
        dose = find(world, self.marker)
        require(dose.certified.holds and dose.revoked.holds is False)
        with attempt_use(dose.revoked, may_work_on(world, dose.vaccinator, dose.item), "a revocation"):
            (await world.http(dose.vaccinator).post(f"{APP}/doses/{dose.id}/revocation")).accepted()


class Verify(_OnDose, frozen=True):
    """The vaccinator opens the worklist, and verifies the cards with the dose {marker}."""

    async def run(self, world):
        dose = find(world, self.marker)
        await read_worklist(world, dose.item.author)
        await check_cards(world, dose)


@invariant("end")
async def every_dose_is_in_the_register_and_the_chart(world):
    doses = [dose for dose in world.state(Doses).values() if dose.item.author in world.members]
    for hospital in sorted({dose.item.author for dose in doses}):
        await read_worklist(world, hospital)
    for dose in doses:
        await check_cards(world, dose)
    for patient in sorted({dose.item.patient for dose in doses}):
        chart = await world.call(
            patient, sdk.charts.read_chart, world.nodes, "PATRQT", world.identity(patient)
        )
        world.expect(
            NOTHING_LOST,
            patient,
            [dose.item for dose in doses if dose.item.patient == patient],
            chart,
            "read_chart",
        )
