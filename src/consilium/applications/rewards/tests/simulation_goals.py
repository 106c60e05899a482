"""Patients collect a statin at any hospital, prescribers measure their adherence, and North rewards it."""

from collections import defaultdict
from datetime import UTC, datetime, timedelta

from consilium import sdk
from consilium.appkit import hooks
from consilium.applications.rewards import contract
from consilium.applications.rewards.model import codes, goals
from consilium.applications.rewards.workflows import checks
from consilium.client import new_id
from consilium.contracts.api import programme_of
from consilium.testkit.simulation.actions.charts import get_from_chart
from consilium.testkit.simulation.actions.people import DAY_MS, ISSUER, clinicians
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    USED_ONCE,
    Action,
    Violation,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL, Fact, Item
from consilium.testkit.simulation.workplaces import WITHHELD, SetUp, employ, employee, today

FREQUENCY = 0.15
CLINIC, NAME, REWARD = "North", "Healthy habits", 5_00
PRESCRIBER = employee(CLINIC, "internist")
SUPPLY_DAYS = 90
HIV_LABEL = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}


class Programme:
    def __init__(self):
        self.id = None
        self.fill_days = {}
        self.opted_in = defaultdict(Fact)
        self.members, self.vouchers = {}, {}


def fills_of(world, patient):
    return [
        world.model.items[marker]
        for marker in world.state(Programme).fill_days
        if world.model.items[marker].patient == patient
    ]


def covered_days(fill_days, last_day):
    """Return the covered days and the treatment days, by counting the tablets in stock."""
    fill_days = [day for day in fill_days if 0 <= (last_day - day).days < 365]
    treatment_days = (last_day - min(fill_days)).days + 1 if fill_days else 0
    stock = covered = 0
    for days_ago in reversed(range(treatment_days)):
        stock += SUPPLY_DAYS * fill_days.count(last_day - timedelta(days=days_ago))
        covered, stock = covered + (stock > 0), max(stock - 1, 0)
    return covered, treatment_days


def readable_fill_days(world, fills):
    """Return each set of days that the prescriber may see. A hidden dispense must not change his answer."""
    possibilities = [[]]
    for fill in fills:
        may_read, day = world.model.allows(PRESCRIBER, fill), world.state(Programme).fill_days[fill.marker]
        with_fill = [] if may_read is False else [[*fill_days, day] for fill_days in possibilities]
        possibilities = with_fill if may_read else possibilities + with_fill
    return possibilities


def is_simple(world, patient):
    """Return whether the model knows all of a patient's statins, and the results that they must give."""
    fills = fills_of(world, patient)
    return (
        not world.network.faults
        and world.model.is_active(patient)
        and not world.model.other_accounts(patient, CLINIC)
        and all(fill.stored.holds and fill.erased.holds is False for fill in fills)
    )


class Open(SetUp, frozen=True):
    """A bank opens a programme, and North offers a reward for adherence."""

    async def prepare(self, world):
        await employ(world, CLINIC, "internist", "clinician", "prescription.prescriber")
        bank, clinics = world.institution(ISSUER).session, [world.identity(CLINIC)]
        currency = await hooks.ISSUE.provider()(bank, "CZK", 1_000 * REWARD)
        rules = contract.Open(
            name=NAME,
            currency=currency.id,
            kinds=[contract.Kind(contract.KEPT.name, REWARD, 100, 0)],
            year_max=100 * REWARD,
            seers=clinics,
            admitters=clinics,
            scheme=None,
            until_ms=world.model.now_ms() + 3_000 * DAY_MS,
        )
        await world.settle()
        await sdk.rewards.open(bank, rules, sdk.rewards.Places(clinics, 30 * DAY_MS))
        world.state(Programme).id = programme_id = programme_of(bank.identity, NAME)
        await hooks.PAYMENTS.provider()(bank, currency.id, [(programme_id, 1_000 * REWARD, new_id())])
        await world.settle()
        await world.institution(CLINIC).command("rewards", "offer", NAME, "adherence")


class Dispense(Action, frozen=True):
    """{clinician} records that {patient} collected a {category} statin {days_ago} days ago ({marker})."""

    weight = 3
    clinician: str
    patient: str
    category: str
    days_ago: int
    marker: str

    @classmethod
    def choose(cls, world, rng):
        category = rng.choice((GENERAL, GENERAL, "hiv"))
        patient = pick(rng, world.model.patients[:2])
        return cls(pick(rng, clinicians(world)), patient, category, rng.randrange(1, 200), new_marker(rng))

    async def run(self, world):
        require(Open.has_run(world) and world.model.is_active(self.patient))
        caller, day = world.http(self.clinician), today(world) - timedelta(days=self.days_ago)
        require(day not in world.state(Programme).fill_days.values())
        author = caller.institution.name
        item = Item(
            self.marker, self.patient, author, "MedicationDispense", self.category, writer=self.clinician
        )
        dispense = {
            "resourceType": "MedicationDispense",
            **({} if self.category == GENERAL else {"meta": {"security": [HIV_LABEL]}}),
            "status": "completed",
            "medicationCodeableConcept": {"text": "Pravastatin 20 mg"},
            "subject": {"reference": f"Patient/{world.identity(self.patient).hex()}"},
            "daysSupply": {"value": SUPPLY_DAYS},
            "whenHandedOver": day.isoformat(),
            "note": [{"text": self.marker}],
        }
        with world.changing(world.add_item(item).stored):
            world.state(Programme).fill_days[self.marker] = day
            (await caller.post("/fhir/MedicationDispense", dispense)).accepted()


class Measure(Action, frozen=True):
    """North's internist asks for {patient}'s adherence."""

    weight = 2
    patient: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.model.patients[:2]))

    async def run(self, world):
        require(Open.has_run(world))
        path = f"/apps/prescription/adherence?patient={world.identity(self.patient).hex()}"
        reply = await get_from_chart(world, PRESCRIBER, self.patient, path)
        any_dispense = Item("", self.patient, "another hospital", "MedicationDispense")
        has_consent = world.model.allows(PRESCRIBER, any_dispense)
        if reply.status in WITHHELD and not has_consent:
            return
        if reply.status in WITHHELD and world.person(self.patient).erased.holds is not False:
            return
        report, fills = reply.accepted().json, fills_of(world, self.patient)
        statins = next((entry for entry in report["medications"] if entry["medication"] == "statins"), None)
        if has_consent is False and (
            not report["unknown_reason"] or (statins and statins["status"] != "unknown")
        ):
            raise Violation(ONLY_ALLOWED, f"{PRESCRIBER} got {self.patient}'s adherence without a consent")
        if not is_simple(world, self.patient):
            return
        readable_count = sum(world.model.allows(PRESCRIBER, fill) is not False for fill in fills)
        if statins and len(statins["dispenses"]) > readable_count:
            raise Violation(ONLY_ALLOWED, f"{self.patient}'s adherence names a hidden dispense")
        last_day = datetime.fromtimestamp(world.gateway_time_ms(CLINIC) / 1_000, UTC).date()
        expected = [covered_days(fill_days, last_day) for fill_days in readable_fill_days(world, fills)]
        if has_consent and report["unknown_reason"]:
            raise Violation(
                NOTHING_LOST, f"{self.patient}'s adherence is unknown despite a consent: {report}"
            )
        if (
            statins
            and statins["covered_days"]
            and (statins["covered_days"], statins["treatment_days"]) not in expected
        ):
            raise Violation(NOTHING_LOST, f"{self.patient}'s adherence is {statins} instead of {expected}")


class Choose(Action, frozen=True):
    """{patient} sets her participation in North's goal to {takes_part}."""

    patient: str
    takes_part: bool

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.model.patients[:2]), rng.random() < 0.8)

    async def run(self, world):
        require(Open.has_run(world) and world.person(self.patient).institution == CLINIC)
        session, chosen_goals = world.patient(self.patient), ["adherence"] * self.takes_part
        with world.changing(world.state(Programme).opted_in[self.patient], to=self.takes_part):
            await sdk.rewards.choose_goals(session, world.identity(CLINIC), chosen_goals)


class Collect(Action, frozen=True):
    """{patient} waits for North's next check, and claims each of her rewards twice."""

    is_interruptible = False
    patient: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.state(Programme).opted_in))

    async def run(self, world):
        programme, clinic = world.state(Programme), world.identity(CLINIC)
        require(not world.network.faults and programme.opted_in[self.patient].holds)
        status = await sdk.rewards.goal_status(world.patient(self.patient), clinic)
        lag_s = max(world.model.now_ms() - world.gateway_time_ms(CLINIC), 0) / 1_000
        wait_s = (require(status.next_check_ms) - world.model.now_ms()) / 1_000 + lag_s
        # A read that starts during a jump expires, and the job would repeat it only an hour later.
        await world.network.jump(max(wait_s - 1, 0))
        await world.network.pause(checks.INTERVAL_S + 10)
        await world.settle()
        status = await sdk.rewards.goal_status(world.patient(self.patient), clinic)
        self._check_result(world, status.results)
        if self.patient not in programme.members:
            programme.members[self.patient] = member = codes.new_member()
            await sdk.rewards.admit(world.institution(CLINIC).session, programme.id, member.id)
            await world.settle()
        for result in [result for result in status.results[:1] if result.code] * 2:
            key = codes.attendance_key(result.code)
            reward = await sdk.rewards.earn(world.session(self.patient), programme.members[self.patient], key)
            if programme.vouchers.setdefault((self.patient, result.month), reward.code) != reward.code:
                raise Violation(USED_ONCE, f"{self.patient} has two vouchers for {result.month}")

    def _check_result(self, world, results):
        model, fills = world.model, fills_of(world, self.patient)
        month_end = goals.previous_month_end(model.now_ms())
        outcome = next((result.outcome for result in results if result.month == f"{month_end:%Y-%m}"), None)
        if (
            outcome == "met"
            and len(fills) < 2
            and not (model.merges or world.person(self.patient).linked_account)
        ):
            raise Violation(ONLY_ALLOWED, f"{self.patient} met the goal without two dispenses")
        fill_days = [world.state(Programme).fill_days[fill.marker] for fill in fills]
        covered, treatment_days = covered_days(fill_days, month_end)
        is_adherent = covered > SUPPLY_DAYS and covered >= 0.8 * treatment_days
        is_readable = not model.blocks and all(model.owes(PRESCRIBER, fill) for fill in fills)
        if is_simple(world, self.patient) and is_adherent and is_readable and outcome != "met":
            raise Violation(NOTHING_LOST, f"{self.patient} was adherent, but her result is {outcome}")
