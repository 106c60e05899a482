"""An old patient with a long record from three hospitals, and a full inbox for the demo's doctor.

The records arrive at the hospitals' FHIR endpoints after the demo is ready, so they do not delay its start.
"""

from __future__ import annotations

import asyncio
import secrets
from datetime import date, datetime
from typing import Final

from consilium.appkit import load_table
from consilium.appkit.demo_network import DemoNetwork, DemoPatient, DemoRole, DemoSite
from consilium.cli.demo import chart, doctor
from consilium.cli.demo.roles import ward_records
from consilium.cli.demo.roles.application_view import ApplicationView
from consilium.cli.demo.roles.patients import Person
from consilium.client.operations.consent import consent
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.formats.terminology.tables import ValueSet

ROLES: Final[tuple[DemoRole, ...]] = ()
OLD_PATIENT: Final = Person("Margit", "Halvorsen", date(1944, 3, 14), "female")
CLERK: Final = "Ward clerk"
FIRST_RECORD_NUMBER: Final = 4_100_517
CONSENT_MS: Final = 365 * DAY_MS
INBOX_PATIENTS: Final = (
    (Person("Victor", "Oyelaran", date(1959, 6, 2), "male"), "Troponin T", (9, 410)),
    (Person("Daphne", "Petrakis", date(1952, 8, 19), "female"), "INR", (1.1, 4.6)),
    (Person("Jonas", "Mbeki", date(1967, 2, 11), "male"), "Creatinine", (1.1, 2.4)),
    (Person("Lucille", "Tanner", date(1980, 10, 5), "female"), "Hemoglobin", (12.4, 8.9)),
    (Person("Elena", "Navarro", date(1963, 5, 27), "female"), "Urea nitrogen", (18, 41)),
    (Person("Carl", "Dunmore", date(1971, 9, 30), "male"), "ALT", (24, 88)),
)
ALLERGENS: Final = {
    "764146007": "Penicillin",
    "387494007": "Codeine",
    "111088007": "Latex",
    "762952008": "Peanut",
}


async def seed(demo: DemoNetwork) -> None:
    """Load a few codes for the forms that add an allergy or a problem, and tell the visitor about the old patient."""
    problems = [(ward_records.ICD_10, code, name) for code, name, *_ in ward_records.PROBLEMS]
    allergens = [(ward_records.SNOMED, code, name) for code, name in ALLERGENS.items()]
    for name, rows in (("demo-problems", problems), ("demo-allergens", allergens)):
        value_set = ValueSet(name, codes=tuple(row[:2] for row in rows), names=tuple(rows))
        await load_table(demo.database(DemoSite.HOSPITAL), value_set)
    label = {
        "en": "Find this patient to see a long record, which arrives in the demo's first minutes",
        "de": "Suchen Sie diese Patientin, um eine lange Akte zu sehen, die in den ersten Minuten der Demo eintrifft",
    }
    demo.show_code("doctor", label, f"{OLD_PATIENT.given} {OLD_PATIENT.family}")


async def run(demo: ApplicationView) -> None:
    """Send the old patient's records, record her agreement to sharing, and then fill the inbox."""
    patient = await admit_old_patient(demo)
    hospital = demo.institutions[DemoSite.HOSPITAL]
    await hospital.employ(CLERK, ["recovery.receptionist"])
    form = {"form": secrets.token_hex(16), "decision": "agreed", "evidence": "signed"}
    await hospital.client(CLERK).request("POST", f"/staff/sharing/{patient.account.hex()}/choice", form)
    for record_number, (person, test, values) in enumerate(INBOX_PATIENTS, FIRST_RECORD_NUMBER + 1):
        patient = await _register(demo, person, record_number)
        feed = ward_records.inbox_feed(
            patient.account, demo.staff("doctor").wallet.identity, _now(patient), test, values
        )
        await hospital.send(feed.bundle())


async def admit_old_patient(demo: ApplicationView) -> DemoPatient:
    """Register the old patient with the doctor, and let each of her hospitals send its records."""
    patient = await _register(demo, OLD_PATIENT, FIRST_RECORD_NUMBER)
    until_ms = patient.session.clock_ms + CONSENT_MS
    for site in ward_records.SITES:
        await consent.grant(patient.session, demo.session(site).identity, ["TREAT"], not_after_ms=until_ms)
    await demo.request("doctor", "PUT", f"/staff/following/{patient.account.hex()}", {})
    feeds = ward_records.old_patients_feeds(
        patient.account, demo.staff("doctor").wallet.identity, _now(patient)
    )
    for site, feed in feeds.items():
        await demo.institutions[site].send(feed.bundle())
    return patient


def _now(patient: DemoPatient) -> datetime:
    return datetime.fromtimestamp(patient.session.clock_ms / 1000).astimezone()


async def _register(demo: ApplicationView, person: Person, record_number: int) -> DemoPatient:
    identifier = {"system": chart.RIVERSIDE_NUMBER["system"], "value": str(record_number)}
    number_type = {"coding": [{"system": f"{ward_records.HL7}v2-0203", "code": "MR"}]}
    phone = {"system": "phone", "value": f"+1 217 555 01{record_number % 100:02}"}
    resource = {
        "resourceType": "Patient",
        "identifier": [{"type": number_type, **identifier}],
        "name": [{"use": "official", "family": person.family, "given": [person.given]}],
        "birthDate": person.born.isoformat(),
        "gender": person.gender,
        "telecom": [phone | {"use": "home"}],
    }
    if person is OLD_PATIENT:
        daughter = {"name": {"text": "Karin Moe"}, "relationship": [{"text": "daughter"}]}
        resource["contact"] = [{**daughter, "telecom": [phone | {"value": "+1 217 555 0177"}]}]
    entry = {"resource": resource, "request": {"method": "POST", "url": "Patient"}}
    bundle = {"resourceType": "Bundle", "type": "transaction", "entry": [entry]}
    patient = await demo.institutions[DemoSite.HOSPITAL].register(person, bundle, identifier)
    await asyncio.to_thread(doctor.book_for_today, demo.database(DemoSite.HOSPITAL), [patient.account])
    return patient
