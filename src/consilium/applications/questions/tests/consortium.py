"""Institutions with secure tables on any network, and a simulation of the rounds without a network."""

import asyncio
import csv
import json
import random
from dataclasses import dataclass, field
from math import exp

import pytest

from consilium.appkit import demo_actors
from consilium.applications.questions import client
from consilium.applications.questions.client.secure import reports, screening
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.database.values import UsedRow
from consilium.applications.questions.model import design, rows
from consilium.applications.questions.model.secure.analysis import Result
from consilium.applications.questions.model.secure.values import values_of
from consilium.client import RESEARCH, consent, new_id, wait_until_visible
from consilium.contracts.api import DAY_MS

STUDY = {
    "title": "Blood pressure",
    "smallest": 3,
    "columns": {
        "age": {"from": 18, "to": 110},
        "sex": {"values": ["female", "male"]},
        "bmi": {"from": 10, "to": 70, "digits": 1},
        "smoking": {"values": ["never", "former", "current"]},
        "systolic": {"from": 60, "to": 260},
        "visits": {"from": 0, "to": 5000},
    },
    "questions": [{"histogram": "sex"}, {"count": {"age": {"from": 105}}}],
}
LINEAR = {"model": "linear", "outcome": "systolic", "terms": ["age", "sex"]}
HEART = {
    "title": "Heart disease",
    "columns": {
        "age": {"from": 18, "to": 100},
        "sex": {"from": 0, "to": 1},
        "chol": {"from": 50, "to": 700},
        "thalach": {"from": 40, "to": 220},
        "exang": {"from": 0, "to": 1},
        "oldpeak": {"from": -5, "to": 10, "digits": 1},
        "num": {"from": 0, "to": 4},
    },
}
ENROLMENTS_AT_ONCE = 64
HOSPITALS = ("cleveland", "hungarian", "switzerland", "va")


def heart_data(test_data):
    """Return the four hospitals' rows, and the known answers by name."""
    folder = test_data / "learning"
    sites = [list(csv.DictReader((folder / f"{name}.csv").read_text().splitlines())) for name in HOSPITALS]
    return sites, json.loads((folder / "answers.json").read_text())["models"]


def assert_known(findings, known):
    """Compare a fit with a known answer."""
    found = {one.term: one for one in findings.coefficients}
    assert findings.persons == sum(known["people"].values())
    assert {name: one.estimate for name, one in found.items()} == pytest.approx(
        known["coefficients"], abs=1e-5
    )
    errors = {name: one.standard_error for name, one in found.items()}
    assert errors == pytest.approx(known["standard_errors"], abs=1e-5)
    assert findings.deviance == pytest.approx(known["deviance"], abs=1e-5)


def logistic(known):
    return {"model": "logistic", "outcome": known["outcome"], "terms": known["terms"]}


def raw(value):
    return json.dumps(value).encode()


def generated(count, seed):
    """Return the values of invented patients. Women and men alternate."""
    chance, people = random.Random(seed), []
    for number in range(count):
        age, bmi, is_male = chance.randint(25, 85), round(chance.gauss(27, 4), 1), number % 2
        people.append(
            {
                "age": age,
                "sex": ("female", "male")[is_male],
                "bmi": bmi,
                "smoking": chance.choice(["never", "former", "current"]),
                "systolic": round(90 + 0.5 * age + 0.6 * bmi + 4 * is_male + chance.gauss(0, 12)),
                "visits": int(chance.expovariate(1 / exp(1 + 0.05 * age))),
            }
        )
    return people


def simulate(model, sites, study=STUDY, earlier=None):
    """Run the rounds on plain sums, and return the findings. `earlier` has the sites' rows in a previous run."""
    parsed = design.read(raw(study))
    analysis = reports.analysis_of(parsed, model and raw(model))

    def stored(people):
        return {
            one.get("id", at): values_of(parsed, rows.row(parsed, b"", one)) for at, one in enumerate(people)
        }

    def used(people):
        return {
            key: UsedRow(one, analysis.outcome(one))
            for key, one in stored(people).items()
            if analysis.includes(one)
        }

    def add(vectors):
        return [sum(column) for column in zip(*vectors, strict=True)]

    histories = (
        [[screening.EarlierRows(used(one), 0, True)] for one in earlier] if earlier else [[] for _ in sites]
    )
    total = add(screening.vector(analysis, used(one), its) for one, its in zip(sites, histories, strict=True))
    totals = [screening.check(analysis, total, len(histories[0]))]
    inputs = [
        ([row.values for row in used(one).values()], analysis.missing([*stored(one).values()]))
        for one in sites
    ]
    while not isinstance((steps := [analysis.step(*one, totals) for one in inputs])[0], Result):
        totals.append(add(steps))
    assert all(one == steps[0] for one in steps)
    return reports.findings_of(analysis, steps[0])


@dataclass
class Consortium:
    """The first session also makes the requests, and enrols all patients."""

    sessions: list
    stores: list
    tables: list = field(default_factory=list)
    rows: list = field(default_factory=list)
    consents: dict = field(default_factory=dict)
    study: bytes = b""

    @classmethod
    async def of(cls, sessions, folder, people, study=STUDY):
        made = cls(sessions, [AnswerStore(folder / str(at)) for at in range(len(sessions))])
        made.study, parsed = await client.publish(sessions[0], raw(study)), design.read(raw(study))
        in_flight = asyncio.Semaphore(ENROLMENTS_AT_ONCE)

        async def row(session, values):
            async with in_flight:
                return rows.row(parsed, await made.patient(session), values)

        async def site_rows(session, site_people):
            return await asyncio.gather(*(row(session, values) for values in site_people))

        made.rows = await asyncio.gather(*(site_rows(*site) for site in zip(sessions, people, strict=True)))
        made.tables = await made.open()
        return made

    async def patient(self, institution):
        own = await demo_actors.patient(self.sessions[0])
        granted, _ = await consent.grant(own, institution.identity, [RESEARCH], not_after_ms=consent.FOREVER)
        self.consents[own.identity] = own, granted
        return own.identity

    async def settle(self):
        await wait_until_visible(*(one.rpc for one in self.sessions))

    async def open(self):
        name = new_id().hex()
        await self.settle()
        until_ms = await self.sessions[0].tip_ms() + 90 * DAY_MS
        opened = await asyncio.gather(
            *(
                client.open_secure(session, name, self.study, until_ms, its, store)
                for session, its, store in zip(self.sessions, self.rows, self.stores, strict=True)
            )
        )
        await self.settle()
        return [table for table, _ in opened]

    async def withdraw(self, patients):
        await asyncio.gather(*(consent.revoke(*self.consents[one]) for one in patients))
        await self.settle()

    async def request(self, model, joining=None, **more):
        identifier = await client.aggregate(self.sessions[0], self.tables, model and raw(model), **more)
        await self.settle()
        pairs = list(zip(self.sessions, self.stores, strict=True))[:joining]
        await asyncio.gather(*(client.join(session, identifier, store) for session, store in pairs))
        await self.settle()
        return identifier

    async def finish(self, identifier):
        pairs = zip(self.sessions, self.stores, strict=True)
        return (await asyncio.gather(*(client.contribute(one, identifier, its, 200) for one, its in pairs)))[
            0
        ]

    async def run(self, model):
        return await self.finish(await self.request(model))
