"""North adopts a published risk model. Its assessments use only the records that the clinician may read."""

from datetime import timedelta
from decimal import Decimal
from math import exp

from consilium.applications.questions.tests import risk_fixtures
from consilium.gateway.protocols.applications.settings import SETTINGS_FILE
from consilium.testkit.simulation.actions.charts import get_from_chart
from consilium.testkit.simulation.actions.people import clinicians
from consilium.testkit.simulation.backups import renew_backups
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    Action,
    Violation,
    pick,
    require,
)
from consilium.testkit.simulation.facts import is_contended
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL, Item
from consilium.testkit.simulation.workplaces import WITHHELD, SetUp, employ, employee, today

FREQUENCY = 0.15
HOSPITAL = "North"
READER = employee(HOSPITAL, "cardiologist")
HIV_LABEL = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}


class Weights(dict):
    """The day and the kilograms of each measurement, by marker. A later one has a later time and another value."""


class Adopt(SetUp, frozen=True):
    """Three members report a model, the fourth calibrates and publishes it, and North adopts it."""

    async def prepare(self, world):
        await employ(world, HOSPITAL, "cardiologist", "clinician", "questions.clinician")
        *sites, other_site = world.network.members
        fit_id = await risk_fixtures.report_fit([site.session for site in sites])
        await world.settle()
        calibration = await risk_fixtures.report_calibration(other_site.session, fit_id)
        options = ("--outcome", risk_fixtures.OUTCOME, "--calibration", calibration.hex())
        digest = (await other_site.command("questions", "publish-model", fit_id.hex(), *options))["model"]
        with (world.institution(HOSPITAL).config().folder / SETTINGS_FILE).open("a") as settings:
            settings.write(f'\n[questions]\nrisk_models = ["{digest}"]\n')
        await renew_backups(world, [world.institution(HOSPITAL)])


class Weigh(Action, frozen=True):
    """{clinician} records a {category} weight for {patient} ({marker})."""

    weight = 2
    clinician: str
    patient: str
    category: str
    marker: str

    @classmethod
    def choose(cls, world, rng):
        patient = pick(rng, world.model.patients[:2])
        return cls(pick(rng, clinicians(world)), patient, rng.choice((GENERAL, "hiv")), new_marker(rng))

    async def run(self, world):
        require(world.model.is_active(self.patient))
        caller, weights = world.http(self.clinician), world.state(Weights)
        require(len(weights) < 60)
        day, kilograms = today(world) - timedelta(days=1), 60 + len(weights)
        observation = risk_fixtures.weight(
            Decimal(1_000 * kilograms),
            f"{day}T12:{len(weights):02}:00Z",
            "g",
            subject={"reference": f"Patient/{world.identity(self.patient).hex()}"},
            note=[{"text": self.marker}],
            **({} if self.category == GENERAL else {"meta": {"security": [HIV_LABEL]}}),
        )
        author = caller.institution.name
        item = Item(self.marker, self.patient, author, "Observation", self.category, writer=self.clinician)
        with world.changing(world.add_item(item).stored):
            weights[self.marker] = day, kilograms
            (await caller.post("/fhir/Observation", observation)).accepted()


class Assess(Action, frozen=True):
    """North's cardiologist assesses {patient}'s risk, and then opens the decision support cards."""

    weight = 3
    patient: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.model.patients[:2]))

    async def run(self, world):
        require(Adopt.has_run(world) and not world.model.other_accounts(self.patient, HOSPITAL))
        model, caller, account = world.model, world.http(READER), world.identity(self.patient).hex()
        items = [
            model.items[marker]
            for marker in world.state(Weights)
            if model.items[marker].patient == self.patient
        ]
        reply = await get_from_chart(world, READER, self.patient, f"/fhir/Patient/{account}/$risk")
        owed_items = [item for item in items if model.owes(READER, item)]
        if reply.status in WITHHELD and not owed_items:
            return
        percent = next(
            (entry["probabilityDecimal"] for entry in reply.accepted().json.get("prediction", ())), None
        )
        possible_percents = [
            self._percent(world, item) for item in items if model.allows(READER, item) is not False
        ]
        if percent not in (None, *possible_percents):
            raise Violation(
                ONLY_ALLOWED, f"{self.patient}'s risk of {percent}% comes from no readable weight"
            )
        if world.network.faults or not model.is_active(self.patient) or not owed_items:
            return
        is_recent = (today(world) - world.state(Weights)[owed_items[-1].marker][0]).days < 700
        if is_recent and (percent or 0) < self._percent(world, owed_items[-1]):
            raise Violation(NOTHING_LOST, f"{self.patient}'s risk ignores her newest weight: {reply.text}")
        hook = {"hook": "patient-view", "hookInstance": "d1577c69-dfbe-44ad-ba6d-3e05e953b2ea"}
        hook["context"] = {"userId": "Practitioner/any", "patientId": account}
        cards = (await caller.post("/cds-services/patient-view", hook)).accepted().json["cards"]
        has_card = reply.json["note"][0]["text"] in [card["summary"] for card in cards]
        if not has_card and not world.network.faults and not is_contended():
            raise Violation(NOTHING_LOST, f"no card shows {self.patient}'s risk: {cards}")

    def _percent(self, world, item):
        intercept, slope = risk_fixtures.ESTIMATES
        return round(100 / (1 + exp(-intercept - slope * world.state(Weights)[item.marker][1])), 2)
