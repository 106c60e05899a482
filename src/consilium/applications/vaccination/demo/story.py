"""`consilium demo vaccination`: issuing a certificate, checking it offline and withdrawing it."""

from __future__ import annotations

from datetime import date, timedelta
from typing import Final

import msgspec

from consilium.appkit import PATIENT, Stage
from consilium.applications.vaccination import client
from consilium.applications.vaccination.cli import output
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate, fields, verification
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.applications.vaccination.model.vaccines import Code
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("North Hospital", "Harbour Clinic", "Linden Practice", "Health Office")
HOSPITAL, CLINIC, _, OFFICE = range(4)
BORN: Final = date(1985, 3, 2)


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    sessions, narrator = stage.sessions, stage.teller
    hospital, clinic, office = sessions[HOSPITAL], sessions[CLINIC], sessions[OFFICE]

    narrator.heading("A vaccination is certified once")
    until_ms = await office.tip_ms() + 365 * DAY_MS
    await client.permit(office, hospital.identity, INSTITUTIONS[HOSPITAL], until_ms)
    day = await client.last_day(hospital) - timedelta(days=3)
    vaccination = Vaccination(
        PATIENT, BORN, day, "Comirnaty", (Code("cvx", "208"),), dose=2, doses=2, lot="FF8871"
    )
    issued = await client.certify(hospital, vaccination)
    narrator.tell(
        f"{INSTITUTIONS[OFFICE]} authorises {INSTITUTIONS[HOSPITAL]} to vaccinate. {PATIENT}, a fictional "
        "patient, gets her second dose there and receives her certificate as a file. The nurse submits it a "
        "second time:"
    )
    reissued = await client.certify(hospital, vaccination)
    if reissued.done is not None or reissued.certificate != issued.certificate:
        raise Refused("demo.failed", "the same vaccination was certified twice")
    narrator.answer("The same certificate: a programme rewards her once.", True)
    narrator.tell(f"{INSTITUTIONS[CLINIC]} has no such permission:")
    await stage.refused(client.certify(clinic, vaccination), "vaccination")

    narrator.heading("She discloses only what an entry check needs")
    entry_certificate = certificate.show(issued.certificate, fields.ENTRY_CHECK_FIELDS)
    narrator.tell(
        "Her QR code shows her name and that she is fully vaccinated, but not the lot or her date of birth. "
        "The verifier needs only the network's genesis file and no connection:"
    )
    verified_certificate = verification.check(
        qr_codes.read(qr_codes.write(entry_certificate)), clinic.genesis
    )
    for sentence in output.sentences(verified_certificate, clinic.genesis.network):
        narrator.tell(sentence)
    narrator.tell("Another person edits the name in it:")
    with stage.refusal("vaccination"):
        verification.check(_renamed(entry_certificate, "Eve Example"), clinic.genesis)

    narrator.heading("An incorrect certificate is withdrawn")
    await client.withdraw(hospital, verified_certificate.key)
    narrator.tell(
        f"{INSTITUTIONS[HOSPITAL]} mixed up two patients and withdraws the certificate. An online check now "
        "reports:"
    )
    await stage.refused(client.refresh(clinic, entry_certificate), "vaccination")
    narrator.tell(
        "An offline check cannot detect this, which is why the result above states when it was proved."
    )


def _renamed(entry_certificate: Certificate, name: str) -> Certificate:
    name_field, *other_fields = entry_certificate.shown
    return msgspec.structs.replace(
        entry_certificate, shown=[msgspec.structs.replace(name_field, text=name), *other_fields]
    )
