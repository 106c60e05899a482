"""The demo's billing clerk and claims reviewer, and its patients' coverages and claims. All of them are fictional."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from datetime import date, timedelta
from functools import partial
from importlib.resources import files
from typing import Final, Literal, NamedTuple

import msgspec

from consilium.appkit import DemoNetwork, DemoPatient, DemoRole, DemoSite, hooks
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.cli.context import ClaimsContext, synchronise
from consilium.applications.claims.cli.payer import ledger_account
from consilium.applications.claims.contract import Use
from consilium.applications.claims.database.store import ClaimsDatabase, KnownCover
from consilium.applications.claims.formats.fhir import read_covers
from consilium.applications.claims.formats.fhir_builders import HL7
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import CoverageDocument
from consilium.applications.claims.model.drafts import Code, Visit
from consilium.applications.claims.model.unattended import UnattendedSettings
from consilium.applications.claims.routes.desk.claim_form import ClaimForm, FormLine, Header, bill_of
from consilium.applications.claims.workflows.draft_content import CPT, ICD_10_CM
from consilium.applications.claims.workflows.unattended import UnattendedPayer
from consilium.client import published_documents as documents
from consilium.formats import coded, encode_document as encoded

ROLES: Final = (
    DemoRole(
        name="billing-clerk",
        person="Pat Okafor",
        site=DemoSite.HOSPITAL,
        page="claims",
        staff_roles=("claims.billing-clerk",),
        title={"en": "Billing clerk", "de": "Abrechnung"},
        description={
            "en": "Submit the draft claims of finished visits, and follow up denials.",
            "de": "Rechnen Sie abgeschlossene Besuche ab und klären Sie Ablehnungen.",
        },
    ),
    DemoRole(
        name="claims-reviewer",
        person="Ingrid Novak",
        site=DemoSite.INSURER,
        page="adjudication",
        staff_roles=("claims.claims-reviewer",),
        title={"en": "Claims reviewer", "de": "Leistungsprüfung"},
        description={
            "en": "Decide the claims and authorisations that were not approved automatically, and pay.",
            "de": "Entscheiden Sie über nicht automatisch genehmigte Abrechnungen und Anträge, und zahlen Sie.",
        },
    ),
)


class _Service(NamedTuple):
    code: str
    description: str
    charge: str
    units: str = "1"
    modifiers: tuple[str, ...] = ()


class _Case(NamedTuple):
    """A claim of the patient with this index. `stage` says how far it has progressed.

    Unattended mode approves and pays the claims of the stage `paid`.
    """

    patient: int
    days_ago: int
    diagnosis: str
    services: tuple[_Service, ...]
    stage: Literal["submitted", "decided", "appealed", "paid"]
    use: Use = "claim"


_VISIT: Final = _Service("99213", "Office visit", "150")
_LONG_VISIT: Final = _Service("99214", "Extended office visit", "210")
_BLOOD_TEST: Final = _Service("80053", "Blood chemistry", "48")
_INJECTION: Final = _Service("20610", "Knee injection", "185")
_PHYSIOTHERAPY: Final = _Service("97110", "Physiotherapy", "420", units="6")
_BANK_DETAILS: Final = "Example Bank, IBAN DE89 3704 0044 0532 0130 00"
_APPEAL: Final = "The scan was an emergency: the patient had new weakness in the left leg."
_UNATTENDED: Final = UnattendedSettings(
    "USD", claim_max="500.00", daily_max="20000.00", pay=True, batch_min=3
)
_CREDIT_LIMIT: Final = 1_000_000_00

_CASES: Final = (
    _Case(0, 41, "E11.9", (_VISIT, _BLOOD_TEST), "paid"),
    _Case(0, 19, "M25.561", (_PHYSIOTHERAPY,), "decided"),
    _Case(0, -10, "M25.561", (_Service("73721", "MRI of the knee", "1150"),), "submitted", "standard"),
    _Case(1, 33, "Z00.00", (_Service("99396", "Annual check-up", "240"),), "paid"),
    _Case(1, 3, "I10", (_LONG_VISIT, _Service("93000", "Electrocardiogram", "65")), "submitted"),
    _Case(2, 16, "R51.9", (_Service("70551", "MRI of the head", "1320"),), "decided"),
    _Case(3, 6, "M17.11", (_INJECTION,), "decided"),
    _Case(3, 6, "M17.11", (_INJECTION._replace(modifiers=("59",)),), "submitted"),
    _Case(4, 12, "L70.0", (_Service("15788", "Facial peel", "380"),), "decided"),
    _Case(5, 27, "J06.9", (_VISIT,), "paid"),
    _Case(5, -1, "G40.909", (_Service("70551", "MRI of the head", "1320"),), "submitted", "urgent"),
    _Case(6, 22, "M54.50", (_Service("72148", "MRI of the lower back", "1240"),), "appealed"),
    _Case(7, 2, "J45.909", (_VISIT, _Service("94010", "Lung function test", "72")), "submitted"),
)
_UNBILLED_VISITS: Final = {
    4: (Code(ICD_10_CM, "J02.9", "Acute pharyngitis"), 150_00),
    6: (Code(ICD_10_CM, "M54.50", "Low back pain"), None),
}
"""The diagnosis and price of yesterday's visit, by the patient's index. One draft is ready, and one has no charge."""


async def seed(demo: DemoNetwork) -> None:
    """Create the demo patients' coverages, and take each sample claim to its stage through the ordinary workflows."""
    hospital, insurer = DemoSite.HOSPITAL, DemoSite.INSURER
    async with (
        ClaimsDatabase(demo.database(hospital)) as hospital_database,
        ClaimsDatabase(demo.database(insurer)) as insurer_database,
    ):
        provider = await synchronise(demo.session(hospital), hospital_database)
        payer = await synchronise(demo.session(insurer), insurer_database)
        raw = files(__package__).joinpath("plan.json").read_bytes()
        (plan_digest, _), _ = await asyncio.gather(
            documents.publish(payer.session, raw, "oak-hill-silver", 1, "application/json"),
            hooks.ISSUE.provider()(demo.session(insurer), _UNATTENDED.currency, _CREDIT_LIMIT),
        )

        async def cover_patient(index: int, patient: DemoPatient) -> tuple[Card, KnownCover]:
            terms = _coverage(payer.session.identity, patient, index, payer.today)
            card = await payer.paying.cover(terms, patient.account, plan_digest)
            known_cover = await provider.billing.register_card(card.shown)
            if index in _UNBILLED_VISITS:
                visit = _visit(patient, provider.today, *_UNBILLED_VISITS[index])
                await hospital_database.change(lambda tables: tables.drafts.receive(patient.account, visit))
            return card, known_cover

        members = await asyncio.gather(*(cover_patient(*pair) for pair in enumerate(demo.patients)))

        async def bill_patient(index: int, is_unattended: bool) -> None:
            for case_index, case in enumerate(_CASES):
                if case.patient == index and (case.stage == "paid") == is_unattended:
                    await _advance(provider, payer, members[index][1], case, f"RH-{20481 + 7 * case_index}")

        await asyncio.gather(*(bill_patient(index, True) for index in range(len(members))))
        # The gateway's own jobs are still off, so this run needs no lock.
        unattended = UnattendedPayer(payer.paying, _UNATTENDED, lambda _: nullcontext())
        await unattended.decide_new_claims()
        await unattended.pay_batches(partial(ledger_account, demo.session(insurer), _UNATTENDED.currency))
        await asyncio.gather(*(bill_patient(index, False) for index in range(len(members))))
    await demo.configure(hospital, {"parties": _parties(demo), "payment_instructions": _BANK_DETAILS})
    await demo.configure(insurer, {"parties": _parties(demo)})
    first_card = members[0][0]
    demo.keep([{"code": first_card.code, "payer": first_card.payer.hex()}])
    name = demo.patients[0].name
    label = {"en": f"Insurance card of {name}", "de": f"Versichertenkarte von {name}"}
    demo.show_code("billing-clerk", label, first_card.shown.code)


async def run(demo: DemoNetwork) -> None:
    """Switch on unattended mode, so that the insurer's gateway approves the clean claims that visitors submit."""
    settings = {"parties": _parties(demo), "unattended": msgspec.to_builtins(_UNATTENDED)}
    await demo.configure(DemoSite.INSURER, settings)


def _parties(demo: DemoNetwork) -> dict[str, dict[str, str]]:
    """Return the hospital's and the insurer's details for X12 files."""
    hospital, insurer = (demo.session(site).identity.hex() for site in (DemoSite.HOSPITAL, DemoSite.INSURER))
    return {
        hospital: {"npi": "1234567893", "tax_id": "311234567", **_address("12 Mill Road")},
        insurer: {"payer_id": "77001", "tax_id": "319876543", **_address("1 Oak Hill Drive")},
    }


def _visit(patient: DemoPatient, today: date, diagnosis: Code, price: int | None) -> Visit:
    return Visit(
        patient=patient.account,
        patient_name=patient.name,
        birth_date=patient.born.isoformat(),
        clinician_name="Dr. Priya Raman",
        day=today - timedelta(days=1),
        is_video=False,
        diagnoses=(diagnosis,),
        service=Code(CPT, _VISIT.code, _VISIT.description),
        price=price,
        currency="USD" if price else "",
    )


def _address(street: str) -> dict[str, str]:
    """Return the contact details that an 835 needs."""
    return {
        "street": street,
        "city": "Dayton",
        "state": "OH",
        "postal_code": "454021234",
        "phone": "9375550100",
    }


def _coverage(payer: bytes, patient: DemoPatient, index: int, today: date) -> CoverageDocument:
    number = f"OH{730_114_200 + 1_373 * index}"
    person = {"system": parsers.PERSON, "value": patient.account.hex()}
    coverage = {
        "resourceType": "Coverage",
        "identifier": [{"system": "https://oak-hill.example/members", "value": number}],
        "status": "active",
        "subscriberId": number,
        "beneficiary": {"identifier": person, "display": patient.name},
        "payor": [institution_reference(payer)],
        "period": {"start": f"{today.year - 1}-01-01", "end": f"{today.year + 1}-12-31"},
        "class": [
            {"type": coded(f"{HL7}coverage-class", "plan"), "value": "SILVER", "name": "Oak Hill Silver"}
        ],
    }
    (cover,) = read_covers(encoded(coverage))
    return cover


async def _advance(
    provider: ClaimsContext, payer: ClaimsContext, known_cover: KnownCover, case: _Case, number: str
) -> None:
    """Submit a case's claim, and decide and appeal it as far as its stage says."""
    day = provider.today - timedelta(days=case.days_ago)
    lines = tuple(FormLine(day=day, **service._asdict()) for service in case.services)
    form = ClaimForm(lines=lines, use=case.use, diagnoses=(case.diagnosis,))
    plan = await provider.billing.plans.on(known_cover.text.plan, day)
    header = Header(provider.session.identity, number, provider.today)
    submitted_claim = await provider.billing.submit(bill_of(form, header, known_cover, plan))
    if case.stage == "submitted":
        return
    received_claim = await payer.paying.read(submitted_claim.id)
    if case.stage != "paid":
        await payer.paying.answer(await payer.paying.decide(received_claim), received_claim)
    if case.stage == "appealed":
        await provider.billing.appeal(submitted_claim, _APPEAL)
