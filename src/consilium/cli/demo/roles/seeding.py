"""Create the demo's people, and run each application's `demo_data` module (`appkit.demo_network`)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType
from typing import Final

import structlog

from consilium.appkit import plugins
from consilium.appkit.demo_network import DemoPatient, DemoRole, DemoSite
from consilium.cli.demo import doctor
from consilium.cli.demo.roles import (
    care_plan,
    family,
    imaging,
    main_patient,
    oversight,
    patients,
    specialist,
    uploads,
    ward,
)
from consilium.cli.demo.roles.application_view import ApplicationView
from consilium.cli.demo.roles.institutions import Institution
from consilium.cli.demo.roles.page import PATIENT_ROLE
from consilium.cli.demo.roles.state import PEOPLE, DemoState, RoleState, Step
from consilium.cli.demo.story import WALLET_FILE, patient_of
from consilium.client import wallet as wallets
from consilium.client.operations.network import credentials
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore

STEP_TIMEOUT_S: Final = 600.0
PATIENT_LIST: Final = "ward"
BUILT_IN: Final[Mapping[str, ModuleType]] = {
    "audit": oversight,
    "imaging": imaging,
    "plans": care_plan,
    "referrals": specialist,
    "uploads": uploads,
    "ward": ward,
}

PATIENT: Final = DemoRole(
    name=PATIENT_ROLE,
    title={"en": "Patient", "de": "Patientin"},
    description={
        "en": "Read your chart, prescriptions and bills, and decide who may see your records.",
        "de": "Lesen Sie Ihre Akte, Rezepte und Rechnungen, und entscheiden Sie, wer Ihre Daten sehen darf.",
    },
    person=f"{patients.PEOPLE[0].given} {patients.PEOPLE[0].family}",
    site=DemoSite.HOSPITAL,
    page="",
)
DOCTOR: Final = DemoRole(
    name="doctor",
    title={"en": "Doctor", "de": "Ärztin"},
    description={
        "en": "Open a chart, hold a video visit, and sign a prescription.",
        "de": "Öffnen Sie eine Akte, halten Sie eine Videosprechstunde und signieren Sie ein Rezept.",
    },
    person=doctor.NAME,
    site=DemoSite.HOSPITAL,
    page=f"patients/Group/{PATIENT_LIST}",
    staff_roles=("prescription.prescriber", "visit.clinician"),
    licensed=True,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class People:
    """The people whom the demo creates besides the applications' staff. An application's test may need fewer.

    Attributes:
        roles: The roles that belong to no application. The parent's role brings her child with it.
        patient_count: The number of adult patients.
        chart_size: The number of resources in each adult's chart.
    """

    roles: tuple[DemoRole, ...] = (PATIENT, family.PARENT, DOCTOR)
    patient_count: int = len(patients.PEOPLE)
    chart_size: int = patients.RESOURCES


EVERYONE: Final = People()

_log = structlog.get_logger("demo")


def demo_modules(only: Collection[str] | None = None) -> dict[str, ModuleType]:
    """Import the `demo_data` modules of all applications, or of those named in `only`. This call blocks.

    Built-in modules count as applications: `audit` for the operator console and the audit workspace, `plans` for the
    patient's care plan, `referrals` for the doctor to whom she is referred, `imaging` for her scan, `uploads` for
    her own records, and `ward` for an old patient's long record and a full inbox.
    """
    built_in = {name: module for name, module in BUILT_IN.items() if only is None or name in only}
    applications = {
        name: plugin.module(plugin.manifest.demo_data)
        for name, plugin in plugins.installed().items()
        if plugin.manifest.demo_data and (only is None or name in only)
    }
    return applications | built_in


async def seed(
    folder: Path,
    state: DemoState,
    modules: Mapping[str, ModuleType],
    institutions: Sequence[Institution],
    people: People = EVERYONE,
) -> ApplicationView:
    """Seed a new demo network, and record the progress in `state`. One application's failure does not stop the others.

    `institutions` are in the order of `DemoSite`.
    """
    has_story = await asyncio.to_thread((folder / WALLET_FILE).is_file)
    declared_roles = [("", role) for role in people.roles]
    declared_roles += [(name, role) for name, module in modules.items() for role in module.ROLES]
    state.roles = {role.name: _role_state(application, role) for application, role in declared_roles}
    if has_story:
        state.roles[PATIENT_ROLE].person = main_patient.NAME
    state.steps = {name: Step() for name in (PEOPLE, *modules)}
    finished_events = {name: asyncio.Event() for name in state.steps}
    demo = ApplicationView(state, institutions, people.chart_size, finished=finished_events)
    await _run_step(demo, PEOPLE, _create_people(folder, demo, [role for _, role in declared_roles], people))
    if state.steps[PEOPLE].status == "failed":
        state.steps = {PEOPLE: state.steps[PEOPLE]}
        return demo
    await asyncio.gather(
        *(
            _run_step(demo, name, module.seed(replace(demo, application=name)))
            for name, module in modules.items()
        )
    )
    return demo


async def keep_running(demo: ApplicationView, modules: Mapping[str, ModuleType]) -> None:
    """Run the background tasks (`run` functions) of the applications that have demo data, such as a
    device simulator.
    """

    async def run(name: str) -> None:
        try:
            await modules[name].run(replace(demo, application=name))
        except Exception:  # noqa: BLE001 (the error is logged, and the other applications keep running)
            _log.exception("demo.simulation_failed", application=name)

    ready_steps = [name for name, step in demo.state.steps.items() if step.status == "ready"]
    await asyncio.gather(*(run(name) for name in ready_steps if hasattr(modules.get(name), "run")))


async def _run_step(demo: ApplicationView, step_name: str, work: Awaitable[None]) -> None:
    try:
        async with asyncio.timeout(STEP_TIMEOUT_S):
            await work
        demo.state.steps[step_name] = Step("ready")
    except Exception as error:  # noqa: BLE001 (the roles page shows the error)
        _log.exception("demo.seeding_failed", step=step_name)
        cause = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
        demo.state.steps[step_name] = Step("failed", str(cause) or type(cause).__name__)
    demo.finished[step_name].set()


def _role_state(application: str, role: DemoRole) -> RoleState:
    return RoleState(
        name=role.name,
        title=dict(role.title),
        description=dict(role.description),
        person=role.person,
        site=int(role.site),
        page=role.page,
        application=application,
    )


async def _create_people(
    folder: Path, demo: ApplicationView, roles: Collection[DemoRole], people: People
) -> None:
    async with asyncio.TaskGroup() as tasks:
        if people.patient_count:
            tasks.create_task(_create_patients(folder, demo, people))
        for site in {role.site for role in roles}:
            tasks.create_task(demo.institutions[site].start_gateway())
        for role in roles:
            if role not in (PATIENT, family.PARENT):
                tasks.create_task(_create_staff(folder, demo, role))
    for role, number in ((PATIENT, 0), (family.PARENT, family.PARENT_NUMBER)):
        if role in roles:
            demo.state.roles[role.name].root = demo.patients[number].wallet.root
    for name, person in demo.staff_by_role.items():
        demo.state.roles[name].root = person.wallet.root


async def _create_staff(folder: Path, demo: ApplicationView, role: DemoRole) -> None:
    institution, doctors_file = demo.institutions[role.site], doctor.wallet_paths(folder)[0]
    if role is DOCTOR and await asyncio.to_thread(doctors_file.is_file):
        # The demo's story has already enrolled and licensed this doctor.
        wallet = await asyncio.to_thread(wallets.load, doctors_file, doctor.PASSPHRASE)
        demo.staff_by_role[role.name] = institution.staff_member(role.person, wallet)
        return
    person = demo.staff_by_role[role.name] = await institution.employ(role.person, role.staff_roles)
    if role.licensed:
        issuer = demo.session(DemoSite.INSURER)
        until_ms = await issuer.tip_ms() + doctor.LICENCE_MS
        await credentials.issue(issuer, person.wallet.identity, "licence", until_ms, holder=person.wallet)


async def _admit_adults(folder: Path, demo: ApplicationView, count: int) -> Sequence[DemoPatient]:
    """Register the adult patients. If the story has run on this network, its patient is the first."""
    wallet = await asyncio.to_thread(patient_of, folder)
    if wallet is None:
        return await demo.add_patients(DemoSite.HOSPITAL, count)
    next(demo.patient_numbers)
    first_patient, other_patients = await asyncio.gather(
        main_patient.admit(demo.institutions[DemoSite.HOSPITAL], wallet),
        demo.add_patients(DemoSite.HOSPITAL, count - 1),
    )
    adults = [first_patient, *other_patients]
    await main_patient.add_family(adults)
    return adults


async def _create_patients(folder: Path, demo: ApplicationView, people: People) -> None:
    admissions = _admit_adults(folder, demo, people.patient_count)
    if family.PARENT in people.roles:
        adults, child = await asyncio.gather(admissions, demo.institutions[DemoSite.HOSPITAL].admit_child())
        await family.appoint_guardian(child, adults[family.PARENT_NUMBER])
    else:
        adults = await admissions
    demo.patients.extend(adults)
    members = [
        {"entity": {"reference": f"Patient/{patient.account.hex()}", "display": patient.name}}
        for patient in demo.patients
    ]
    group = {"resourceType": "Group", "id": PATIENT_LIST, "type": "person", "actual": True}
    group |= {"name": "Outpatient clinic", "member": members}
    database = demo.database(DemoSite.HOSPITAL)
    await asyncio.to_thread(lambda: PatientListStore(database).save("Group", PATIENT_LIST, group))
    # The last patient has no booking, so the doctor is asked for a reason, and the auditor sees a flag.
    booked_accounts = [patient.account for patient in adults[: len(patients.PEOPLE) - 1]]
    await asyncio.to_thread(doctor.book_for_today, database, booked_accounts)
