"""`consilium demo datasets`: terms of use, a withdrawal of consent, and revenue shared with patients."""

from __future__ import annotations

from typing import Any, Final

from consilium.appkit import PATIENT, SECOND_PATIENT, Stage, demo_actors, plugins
from consilium.applications.datasets import client
from consilium.applications.datasets.contract.duo import Asked
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.datasets.operations import queries
from consilium.applications.datasets.operations.queries import ListedOffer
from consilium.client import Session, consent, new_id, research
from consilium.contracts.api import DAY_MS

INSTITUTIONS: Final = ("North Hospital", "Lake University", "Harbour Clinic", "Trust Bank")
HOSPITAL, UNIVERSITY = range(2)
PATIENTS: Final = (PATIENT, SECOND_PATIENT, "Eve Example", "Joy Example")
CODE: Final = "EUR"
PAID_IN: Final = 5_000_00
MONTH_MS: Final = 30 * DAY_MS
OFFERED: Final = {
    "title": "Melanoma, with age",
    "codes": ["HMB", "NCU"],
    "price": f"1000 {CODE}",
    "patients_share_percent": 30,
    "smallest": 3,
    "fields": ["diagnosis", "age"],
}
WANTED: Final = {
    "purpose": "disease",
    "disease": "MONDO:0005105",
    "organisation": "not for profit",
    "use": "not commercial",
}


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    teller = stage.teller
    hospital, university, _, bank = stage.sessions
    await _fund(bank, university)
    patients = {name: await demo_actors.patient(hospital, name) for name in PATIENTS}
    permitted = {name: await _permit(one, hospital) for name, one in patients.items()}

    teller.heading("Every node enforces a dataset's terms of use")
    known = await client.offer(hospital, documents.offer_of(OFFERED), await hospital.tip_ms() + MONTH_MS)
    teller.tell(
        f"{INSTITUTIONS[HOSPITAL]} offers the data of four fictional patients who consented to research. The "
        "terms allow non-commercial health research, and the price is 1,000 euros. "
        f"{INSTITUTIONS[UNIVERSITY]} checks three requests:"
    )
    for told, change in (
        ("Where did these families come from?", {"purpose": "ancestry"}),
        ("Is melanoma associated with crime?", {"topics": ["crime"]}),
        ("Which treatments work for melanoma?", {}),
    ):
        answer = await client.judge(university, known, _asked(change))
        teller.row(told)
        teller.answer(str(answer), answer.verdict == "yes")

    teller.heading("The price is held in escrow, and a patient withdraws consent")
    order = await _order(hospital, university, known)
    await consent.revoke(patients[SECOND_PATIENT], permitted[SECOND_PATIENT])
    teller.tell(
        f"{INSTITUTIONS[UNIVERSITY]} orders, and its payment is held in escrow. Before delivery, "
        f"{SECOND_PATIENT} withdraws his consent without telling the hospital. The hospital tries to deliver "
        "a file that includes his data:"
    )
    rows = [
        Row(one.identity, {"diagnosis": "melanoma", "age": str(40 + place)})
        for place, one in enumerate(patients.values())
    ]
    await stage.refused(client.deliver(hospital, order, rows), "datasets")
    parcel = await client.deliver(hospital, order, rows, leave_out=True)
    table = await client.accept(university, order, parcel.sealed)
    teller.answer(f"The data of {parcel.people} patients is delivered under pseudonyms", True)
    for line in table.decode().splitlines()[:2]:
        teller.row(line)

    teller.heading("Patients get their share")
    earned = await client.earn(hospital, order)
    currency = known.offered.offer.currency
    own, each = [await queries.written(hospital, currency, units) for units in (earned.own, earned.each)]
    teller.tell(
        f"The university has accepted the data, so the hospital receives {own}. The rest is paid as "
        f"{len(earned.vouchers)} vouchers of {each}, which name the order but no patient:"
    )
    for code in earned.vouchers:
        teller.row(code)


async def _fund(bank: Session, university: Session) -> None:
    currency = await plugins.offered("issue")(bank, CODE, 10 * PAID_IN)
    await plugins.offered("payments")(bank, currency.id, [(university.identity, PAID_IN, new_id())])


async def _permit(patient: Session, hospital: Session) -> bytes:
    made, _ = await consent.grant(
        patient, hospital.identity, [research.RESEARCH], not_after_ms=consent.FOREVER
    )
    return made


def _asked(change: dict[str, Any]) -> Asked:
    return documents.request_of({**WANTED, **change}).asked


async def _order(hospital: Session, university: Session, known: ListedOffer) -> bytes:
    """Attest to the researcher's visas as the hospital, place the order as the university, and return its id."""
    until_ms = await hospital.tip_ms() + MONTH_MS
    word = await client.vouch(hospital, known.id, university.identity, [], until_ms)
    return (await client.order(university, known.id, _asked({}), word)).id
