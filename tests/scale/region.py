"""The demo's four hospitals and all its applications on the simulator's network, and more patients for them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Final
from unittest.mock import AsyncMock, patch

import aiohttp

from consilium.appkit import plugins
from consilium.appkit.demo_network import DemoPatient, DemoSite
from consilium.appkit.policy.roles import CLINICIAN, PRIVACY_OFFICER, REVIEWER
from consilium.applications.claims.demo import data as claims
from consilium.applications.devices.demo import data as devices
from consilium.applications.trials.demo import data as trials
from consilium.applications.visit.demo import data as visits
from consilium.cli.demo import doctor
from consilium.cli.demo.roles import institutions, oversight, seeding
from consilium.cli.demo.roles.application_view import ApplicationView
from consilium.cli.demo.roles.state import DemoState
from consilium.client import consent, published_documents
from consilium.gateway.app import server
from consilium.gateway.protocols.applications.roles import declared_roles
from consilium.gateway.shared.core.purpose import REASON_HEADER
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.callers import Caller
from consilium.testkit.simulation.network import NEWEST_PROTOCOL, Network
from consilium.testkit.synthetic import studies
from consilium.testkit.synthetic.patients import RESOURCES_MIN

BATCH_PATIENTS: Final = 9
"""The demo's `seed` functions expect this many patients."""
SEEDED_ONCE: Final = ("agreements", "directory", "questions", "rewards", "supply", "trials")
"""The applications whose sample data the added patients do not get. Only `rewards` has rows for each patient.

The added patients join the first trial instead of a new one, because the coordinator's pages list every trial.
"""
DAY_S: Final = 86_400
YEAR_MS: Final = 365 * 86_400_000
JOBS_S: Final = 2
SESSION_MS: Final = 5 * 3_600_000
"""The time between two batches' appointments, which must not overlap."""
REASON: Final = {REASON_HEADER: "Consultation"}


@dataclass
class Region:
    """A running network.

    Attributes:
        demo: What the applications' `seed` functions received.
        gateways: The web application of each gateway, whose router is the registry of routes.
    """

    network: Network
    demo: ApplicationView
    http: aiohttp.ClientSession
    gateways: list[aiohttp.web.Application]
    batch_count: int = 0

    def caller(self, role: str) -> Caller:
        """Return a new client of the staff member who has one of the demo's roles."""
        person = self.demo.staff(role)
        return Caller(self.http, self.network.members[person.site], lambda reply: None, person.name)

    async def next_day(self) -> None:
        """Make every daily job due, and let the servers work. Charts, logins and other caches expire meanwhile."""
        await self._let_jobs_run(DAY_S)

    async def finish_work(self) -> None:
        """Let the servers finish the work that the last requests have left."""
        await self._let_jobs_run(1_200)

    async def _let_jobs_run(self, after_s: float) -> None:
        # Some jobs go by the ledger's clock, which has only caught up when they run for the second time.
        for seconds in (after_s, 60):
            await self.network.jump(seconds)
            await asyncio.sleep(JOBS_S)

    async def add_patients(self) -> None:
        """Add a batch of patients with charts, consents, logged reads and the applications' sample data."""
        self.batch_count += 1
        for hospital in self.demo.institutions:
            hospital._clients.clear()  # They measure a token's age with the real clock.
        patients = list(await self.demo.add_patients(DemoSite.HOSPITAL, BATCH_PATIENTS))
        doctor.book_for_today(
            self.demo.database(DemoSite.HOSPITAL), [patient.account for patient in patients]
        )
        await asyncio.gather(*map(self.share_and_read, patients))
        with _new_identifiers(self.batch_count):
            await asyncio.gather(
                *(
                    module.seed(replace(self.demo, application=name, patients=patients))
                    for name, module in seeding.demo_modules().items()
                    if name not in SEEDED_ONCE
                )
            )
            await self.join_trial(replace(self.demo, application="trials", patients=patients))
        await self.network.settle()

    async def join_trial(self, demo: ApplicationView) -> None:
        """Invite some of the patients to the demo's trial, and enrol others with a baseline value."""
        (trial,) = (await demo.request(trials.ROLE, "GET", "/apps/trials/participants", None))["trials"]
        await trials._recruit(demo, bytes.fromhex(trial["id"]))
        for patient in demo.patients[:6]:
            body = {"name": patient.account.hex(), "form": trial["form"]}
            participant = await trials._post(demo, f"trials/{trial['id']}/participants", body)
            await trials._post(demo, f"participants/{participant['id']}/enrolment", {})
            values = {f"Baseline/{trials.ITEMS[0]}": "5"}
            await trials._post(demo, f"participants/{participant['id']}/entries", {"values": values})

    async def share_and_read(self, patient: DemoPatient) -> None:
        """Let the patient consent, and read her chart at her own hospital and at another one."""
        university = self.demo.session(DemoSite.UNIVERSITY)
        await consent.grant(
            patient.session, university.identity, ["TREAT"], not_after_ms=university.clock_ms + YEAR_MS
        )
        await self.network.settle()
        for role in ("doctor", "researcher"):
            path = f"/fhir/Patient/{patient.account.hex()}/$everything"
            (await self.caller(role).get(path, REASON)).accepted()


@contextmanager
def _new_identifiers(batch: int) -> Iterator[None]:
    """Let the demo's `seed` functions run again, with other serial, member and claim numbers and study UIDs."""
    publish, coverage, advance = published_documents.publish, claims._coverage, claims._advance

    async def publish_once(*args):
        try:
            return await publish(*args)
        except Refused as refusal:
            if refusal.code != "documents.published_already":
                raise
            return bytes.fromhex(refusal.detail), None

    cases = [case._replace(serial=f"{case.serial}-{batch}") for case in devices.CASES]
    with (
        patch.object(published_documents, "publish", publish_once),
        patch.object(devices, "CASES", cases),
        patch.object(studies, "generate_study", partial(studies.generate_study, seed=100 + batch)),
        patch.object(visits, "LEAD_MS", visits.LEAD_MS + (batch - 1) * SESSION_MS),
        patch.object(oversight, "_propose", AsyncMock()),
        patch.object(
            claims,
            "_coverage",
            lambda payer, patient, index, day: coverage(payer, patient, index + 100 * batch, day),
        ),
        patch.object(claims, "_advance", lambda *args: advance(*args[:-1], f"{args[-1]}-{batch}")),
    ):
        yield


@asynccontextmanager
async def open_region(folder: Path, on_error) -> AsyncIterator[Region]:
    """Start the nodes and gateways, and seed every application. Each staff member has every role."""
    gateways, build = [], server.application

    def build_and_keep(*args, **options):
        gateways.append(build(*args, **options))
        return gateways[-1]

    async with AsyncExitStack() as stack:
        stack.enter_context(patch.object(server, "application", build_and_keep))
        stack.enter_context(patch.object(doctor, "open_endpoint", lambda node: True))
        http = await stack.enter_async_context(aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()))
        network = Network(folder, Random(0), on_error, NEWEST_PROTOCOL, http)
        await network.start(stack)
        await asyncio.gather(*(member.start_gateway() for member in network.members))
        hospitals = await institutions.open_institutions(folder / "cluster", stack)
        people = seeding.People(chart_size=RESOURCES_MIN)
        demo = await seeding.seed(folder / "cluster", DemoState(), seeding.demo_modules(), hospitals, people)
        for name, step in demo.state.steps.items():
            if step.status != "ready":
                on_error(f"the demo could not seed {name}: {step.error}")
        roles = [CLINICIAN, PRIVACY_OFFICER, REVIEWER, *declared_roles(with_built_in(plugins.routes()))]
        for person in demo.staff_by_role.values():
            await hospitals[person.site].grant(person.wallet.identity, roles)
        yield Region(network, demo, http, gateways)
