"""`consilium demo directory`: a patient finds a clinician, books, and is later paid for her data."""

from __future__ import annotations

from typing import Final

from consilium.appkit import PATIENT, Stage, demo_actors, format_local_time, hooks, utc_now, when
from consilium.applications.directory import client
from consilium.applications.directory.client.catalogue import Schedule
from consilium.applications.directory.demo import sample
from consilium.applications.directory.formats import listing
from consilium.client import Session, Wallet, credentials, published_documents as documents
from consilium.contracts.api import DAY_MS
from consilium.formats import money
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("North Hospital", "Lake University", "Harbour Pharmacy", "Trust Mutual")
PLAN: Final = "Trust Silver"
DERMATOLOGIST: Final = sample.CLINICIANS["skin"][0]


async def licensed_dermatologist(clinic: Session, issuer: Session) -> tuple[Wallet, bytes]:
    """Enrol the sample listing's dermatologist, and return her wallet and licence."""
    wallet = await demo_actors.practitioner(clinic, DERMATOLOGIST)
    until_ms = await issuer.tip_ms() + 365 * DAY_MS
    licence_id, _ = await credentials.issue(issuer, wallet.identity, "licence", until_ms, holder=wallet)
    return wallet, licence_id


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    teller = stage.teller
    clinic, _, pharmacy, insurer = stage.sessions
    patient_session = demo_actors.visitor(pharmacy)
    doctor, licence_id = await licensed_dermatologist(clinic, insurer)
    plan_digest, _ = await documents.publish(
        insurer, sample.plan(PLAN), "plan.trust-silver", 1, "application/json"
    )
    await hooks.DEMO_SLOTS.provider()(clinic, insurer, doctor, sample.REGION)

    teller.heading("A hospital lists its services")
    listing_state = await client.list(
        clinic, sample.bundle(INSTITUTIONS[0], {"skin": doctor.identity}, {PLAN: plan_digest})
    )
    teller.tell(
        f"{INSTITUTIONS[0]} publishes its services, clinicians, prices and accepted plans as FHIR. The listing "
        f"lapses on {when(listing_state.until_ms)} unless it is renewed. The hospital asks for a whole year:"
    )
    await stage.refused(client.renew(clinic, listing_state.confirmed_ms + 365 * DAY_MS), "directory")

    teller.heading("A patient searches, and no node learns what for")
    (schedule,) = await _search(patient_session, plan_digest)
    if (price := listing.price_of(schedule.service)) is None:
        raise Refused("demo.failed", "the service has no price")
    patient_share = await hooks.ESTIMATE.provider()(patient_session, plan_digest, utc_now().date(), *price)
    if patient_share is None:
        raise Refused("demo.failed", "the plan gives no estimate for the service")
    teller.tell(
        f"{PATIENT}, a fictional patient, does not log in. Her device loads all listings, and looks for a "
        f"dermatologist who speaks Turkish and accepts {PLAN}:"
    )
    teller.answer(f"{DERMATOLOGIST}, {format_local_time(schedule.slots[0].start_ms)}", True)
    teller.answer(
        f"She pays {money.written(patient_share.high, 2)} of {money.written(price.units, 2)} USD.", True
    )
    await hooks.DEMO_VISIT.provider()(patient_session, clinic, doctor, schedule.slots[0], sample.REGION)
    (later_schedule,) = await _search(patient_session, plan_digest)
    teller.tell(
        f"She books that slot and attends. Of {len(schedule.slots)} slots, {len(later_schedule.slots)} remain free."
    )

    teller.heading("A clinician is shown only while licensed")
    await credentials.revoke(insurer, licence_id)
    teller.tell(
        f"The issuer revokes the licence of {DERMATOLOGIST}. The hospital does not change its listing:"
    )
    teller.answer(
        f"The same search finds {len(await _search(patient_session, plan_digest))} clinicians.", False
    )

    voucher = await hooks.DEMO_SALE.provider()(stage)
    await hooks.TAKE.provider()(pharmacy, voucher)
    teller.answer(f"She spends her voucher at {INSTITUTIONS[2]}.", True)


async def _search(session: Session, plan_digest: bytes) -> list[Schedule]:
    """Find the dermatologists who speak Turkish and accept a plan."""
    return [
        schedule
        for published_listing in await client.listings(session)
        if plan_digest in map(listing.plan_of, listing.of_type(published_listing.resources, "InsurancePlan"))
        for schedule in published_listing.schedules
        if _has_code(schedule.service, "specialty", sample.DERMATOLOGY)
        and _has_code(schedule.practitioner, "communication", "tr")
    ]


def _has_code(resource: listing.Resource, element: str, code: str) -> bool:
    return any(
        coding.get("code") == code
        for concept in resource.get(element, ())
        for coding in concept.get("coding", ())
    )
