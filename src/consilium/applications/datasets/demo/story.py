"""`consilium demo datasets`: terms of use, a withdrawal of consent, and revenue shared with patients."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from consilium.appkit import (
    PATIENT,
    SECOND_PATIENT,
    LazyStore,
    Stage,
    StoreLocation,
    demo_actors,
    hooks,
)
from consilium.applications.datasets import client
from consilium.applications.datasets.client import queries
from consilium.applications.datasets.client.queries import ListedOffer
from consilium.applications.datasets.contract.duo import Asked
from consilium.applications.datasets.database import store as tables
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.datasets.model.payouts import SCHEMA_MODULE, STORE_NAME
from consilium.client import Session, consent, new_id, research
from consilium.contracts.api import DAY_MS

INSTITUTIONS: Final = ("North Hospital", "Lake University", "Harbour Clinic", "Trust Bank")
HOSPITAL, UNIVERSITY = range(2)
PATIENTS: Final = (PATIENT, SECOND_PATIENT, "Eve Example", "Joy Example")
CODE: Final = "EUR"
PAID_IN: Final = 5_000_00
MONTH_MS: Final = 30 * DAY_MS
OFFER_JSON: Final = {
    "title": "Melanoma, with age",
    "codes": ["HMB", "NCU"],
    "price": f"1000 {CODE}",
    "patients_share_percent": 30,
    "smallest": 3,
    "fields": ["diagnosis", "age"],
}
REQUEST_JSON: Final = {
    "purpose": "disease",
    "disease": "MONDO:0005105",
    "organisation": "not for profit",
    "use": "not commercial",
}


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    with TemporaryDirectory() as folder:
        await full_sale(stage, _store_in(folder))


async def full_sale(stage: Stage, store: LazyStore) -> None:
    """Narrate the whole story, with the hospital's data in `store`."""
    teller = stage.teller
    hospital, university, _, bank = stage.sessions
    await _fund(bank, university)
    patients = {name: await demo_actors.patient(hospital, name) for name in PATIENTS}
    consent_ids = {
        name: await _grant_research_consent(patient, hospital) for name, patient in patients.items()
    }

    teller.heading("Every node enforces a dataset's terms of use")
    listed_offer = await client.offer(
        hospital, documents.offer_of(OFFER_JSON), await hospital.tip_ms() + MONTH_MS
    )
    teller.tell(
        f"{INSTITUTIONS[HOSPITAL]} offers the data of four fictional patients who consented to research. The "
        "terms allow non-commercial health research, and the price is 1,000 euros. "
        f"{INSTITUTIONS[UNIVERSITY]} checks three requests:"
    )
    for question, request_changes in (
        ("Where did these families come from?", {"purpose": "ancestry"}),
        ("Is melanoma associated with crime?", {"topics": ["crime"]}),
        ("Which treatments work for melanoma?", {}),
    ):
        decision = await client.judge(university, listed_offer, _request(request_changes))
        teller.row(question)
        teller.answer(str(decision), decision.verdict == "yes")

    teller.heading("The price is held in escrow, and a patient withdraws consent")
    order_id = await _order(hospital, university, listed_offer)
    await consent.revoke(patients[SECOND_PATIENT], consent_ids[SECOND_PATIENT])
    teller.tell(
        f"{INSTITUTIONS[UNIVERSITY]} orders, and its payment is held in escrow. Before delivery, "
        f"{SECOND_PATIENT} withdraws his consent without telling the hospital. The hospital tries to deliver "
        "a file that includes his data:"
    )
    rows = [
        Row(patient.identity, {"diagnosis": "melanoma", "age": str(40 + index)})
        for index, patient in enumerate(patients.values())
    ]
    await stage.refused(client.deliver(hospital, order_id, rows), "datasets")
    delivery = await client.deliver(hospital, order_id, rows, leave_out=True, store=store)
    table = await client.accept(university, order_id, delivery.sealed)
    teller.answer(f"The data of {delivery.people} patients is delivered under pseudonyms", True)
    for line in table.decode().splitlines()[:2]:
        teller.row(line)

    teller.heading("Patients get their share")
    await _pay(stage, store, order_id, patients[PATIENT])


async def short_sale(stage: Stage) -> str:
    """Narrate only a sale and its payout, and return the first patient's voucher code."""
    hospital, university, _, bank = stage.sessions
    await _fund(bank, university)
    patients = [await demo_actors.patient(hospital, name) for name in PATIENTS[:2]]
    for patient in patients:
        await _grant_research_consent(patient, hospital)
    stage.teller.heading("Patients get their share when their data is licensed")
    stage.teller.tell(
        f"{PATIENT} and {SECOND_PATIENT} consent to research, and a university licenses their data."
    )
    offer_description = documents.offer_of(OFFER_JSON | {"smallest": len(patients)})
    order_id = await _order(
        hospital,
        university,
        await client.offer(hospital, offer_description, await hospital.tip_ms() + MONTH_MS),
    )
    rows = [Row(patient.identity, {"diagnosis": "melanoma", "age": "52"}) for patient in patients]
    with TemporaryDirectory() as folder:
        store = _store_in(folder)
        await client.accept(
            university, order_id, (await client.deliver(hospital, order_id, rows, store=store)).sealed
        )
        return await _pay(stage, store, order_id, patients[0])


def _store_in(folder: str) -> LazyStore:
    return LazyStore(StoreLocation(Path(folder) / STORE_NAME), SCHEMA_MODULE)


async def _pay(stage: Stage, store: LazyStore, order_id: bytes, patient: Session) -> str:
    """Collect an order, pay its patients, and return one patient's voucher code."""
    hospital = stage.sessions[HOSPITAL]
    hospital_units, payments = (
        await client.collect(hospital, store, order_id),
        await client.pay(hospital, store, now=True),
    )
    (voucher, _), *_ = await store.run(lambda transaction: tables.payments_of(transaction, patient.identity))
    currency_id = bytes.fromhex(voucher.currency)
    hospital_amount, voucher_amount = [
        await queries.format_amount(hospital, currency_id, amount)
        for amount in (hospital_units, voucher.units)
    ]
    stage.teller.tell(
        f"The university has accepted the data, so the hospital receives {hospital_amount}. A separate payout creates "
        f"{len(payments)} equal vouchers of {voucher_amount}, which name no order and no patient. "
        f"{PATIENT} gets this one:"
    )
    stage.teller.row(voucher.code)
    return voucher.code


async def _fund(bank: Session, university: Session) -> None:
    currency = await hooks.ISSUE.provider()(bank, CODE, 10 * PAID_IN)
    await hooks.PAYMENTS.provider()(bank, currency.id, [(university.identity, PAID_IN, new_id())])


async def _grant_research_consent(patient: Session, hospital: Session) -> bytes:
    consent_id, _ = await consent.grant(
        patient, hospital.identity, [research.RESEARCH], not_after_ms=consent.FOREVER
    )
    return consent_id


def _request(request_changes: dict[str, Any]) -> Asked:
    return documents.request_of({**REQUEST_JSON, **request_changes}).asked


async def _order(hospital: Session, university: Session, listed_offer: ListedOffer) -> bytes:
    """Attest to the researcher's visas as the hospital, place the order as the university, and return its id."""
    until_ms = await hospital.tip_ms() + MONTH_MS
    attestation = await client.vouch(hospital, listed_offer.id, university.identity, [], until_ms)
    return (await client.order(university, listed_offer.id, _request({}), attestation)).id
