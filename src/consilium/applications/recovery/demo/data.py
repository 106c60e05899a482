"""The demo's receptionists. There are two, because a recovery needs a second institution."""

from __future__ import annotations

from typing import Final

from consilium.appkit import DemoNetwork, DemoRole, DemoSite

ROLES: Final = (
    DemoRole(
        name="receptionist",
        person="Rosa Lindgren",
        site=DemoSite.HOSPITAL,
        page="reception",
        staff_roles=("recovery.receptionist",),
        title={"en": "Receptionist", "de": "Anmeldung"},
        description={
            "en": "Enrol a patient in the portal, appoint a guardian, and help with a lost phone.",
            "de": "Richten Sie Portalzugänge und Vertretungen ein, und helfen Sie bei einem verlorenen Handy.",
        },
    ),
    DemoRole(
        name="second-receptionist",
        person="Felix Baumann",
        site=DemoSite.UNIVERSITY,
        page="recoveries",
        staff_roles=("recovery.receptionist",),
        title={"en": "Receptionist at a second hospital", "de": "Anmeldung eines zweiten Krankenhauses"},
        description={
            "en": "Approve a recovery or a guardian that Riverside has requested.",
            "de": "Bestätigen Sie eine Wiederherstellung oder Vertretung, die Riverside beantragt hat.",
        },
    ),
)


async def seed(demo: DemoNetwork) -> None:
    """Configure the record numbers, and name a patient whom the visitor can enrol."""
    patient = demo.patients[-1]
    for site in (DemoSite.HOSPITAL, DemoSite.UNIVERSITY):
        await demo.configure(site, {"record_number_system": patient.identifier["system"]})
    label = {
        "en": f"Record number of {patient.name}, born {patient.born.isoformat()}",
        "de": f"Patientennummer von {patient.name}, geboren am {patient.born:%d.%m.%Y}",
    }
    demo.show_code("receptionist", label, patient.identifier["value"])
