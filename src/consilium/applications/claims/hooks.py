"""The hooks that draft a visit's claim, estimate a patient's share, and name lost claims and doubtful plans."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from datetime import date
from typing import TYPE_CHECKING, Final

from consilium.appkit import Estimate, hooks
from consilium.applications.claims.model import cost_sharing
from consilium.applications.claims.model.documents import Line
from consilium.applications.claims.model.drafts import Code, Visit
from consilium.applications.claims.model.plan_terms import Plan
from consilium.applications.claims.workflows.lost_claims import missing_submissions
from consilium.applications.claims.workflows.published_plans import (
    Plans,
    doubtful_plans,
    published_plan_files,
)
from consilium.client import RpcClient, Session
from consilium.ledger.api import StateReader

if TYPE_CHECKING:
    from consilium.database import CommittedOperation, Database, DatabaseTransaction

EXAMINED_COVERAGES_MAX: Final = 1_000
CLAIM_ADVICE: Final = (
    "Run `consilium claims list`, which fetches it from the nodes. If it stays missing, its member card was lost too: "
    "submit the claim again with the card. That brings back the same claim, and bills nothing twice."
)
CARD_ADVICE: Final = (
    "Compare the coverages of that time with your enrolment system. If a member's card is unknown here, run "
    "`consilium claims cover` and give them the new card."
)


@hooks.ENCOUNTER_RECEIVER.implement
def encounter_receiver(database: Database) -> Callable[[DatabaseTransaction, hooks.FinishedEncounter], None]:
    """Return the function that creates the draft claim of a finished Encounter, or updates it after a correction."""
    from consilium.applications.claims.database.drafts import DraftTables
    from consilium.applications.claims.database.schema import SCHEMA

    database.prepare(SCHEMA)
    return lambda transaction, encounter: DraftTables(transaction).receive(encounter.id, _visit_of(encounter))


def _visit_of(encounter: hooks.FinishedEncounter) -> Visit:
    return Visit(
        patient=encounter.patient,
        patient_name=encounter.patient_name,
        birth_date=encounter.birth_date,
        clinician_name=encounter.clinician_name,
        day=encounter.day,
        is_video=encounter.is_video,
        diagnoses=tuple(Code(*diagnosis) for diagnosis in encounter.diagnoses),
        service=Code(*encounter.service),
        price=encounter.price,
        currency=encounter.currency,
        is_self_paid=encounter.is_self_paid,
        is_cancelled=encounter.is_cancelled,
    )


@hooks.LOSSES.implement
def losses(
    transaction: DatabaseTransaction, state: StateReader, operations: Sequence[CommittedOperation]
) -> Iterator[hooks.Loss]:
    """Yield the lost claims and member cards. The next synchronisation fetches decisions and payments again."""
    from consilium.applications.claims.database.tables import ClaimsTables

    for operation, body in missing_submissions(ClaimsTables(transaction), operations):
        kind = "claim" if body.use == "claim" else "authorisation request"
        yield hooks.Loss(operation, kind, body.claim.hex(), f"sent to {body.payer.hex()}", CLAIM_ADVICE)
    for operation in operations:
        if operation.name == "claims.cover" and operation.is_after_journal:
            yield hooks.Loss(
                operation, "coverage", operation.transaction.hex(), "issued or changed", CARD_ADVICE
            )


@hooks.DOUBTFUL_VALUES.implement
async def doubtful_values(database: Database | None, rpc: RpcClient | None, institution: bytes) -> list[str]:
    """Name the doubtful values in the institution's published benefit plans."""
    return [] if rpc is None else await doubtful_plans(rpc, institution)


@hooks.IS_PAYER.implement
async def is_payer(database: Database | None, rpc: RpcClient | None, institution: bytes) -> bool:
    """Return whether the institution has published a benefit plan, or has issued one of its first coverages."""
    from consilium.applications.claims.database.schema import SCHEMA
    from consilium.applications.claims.database.tables import ClaimsTables

    def has_issued_coverage(database: Database) -> bool:
        database.prepare(SCHEMA)
        with database.read() as transaction:
            covers = ClaimsTables(transaction).all_covers(EXAMINED_COVERAGES_MAX)
        return any(cover.view.payer == institution for cover in covers)

    if database is not None and await database.query(has_issued_coverage, database):
        return True
    return rpc is not None and bool([plan async for plan in published_plan_files(rpc, institution)])


@hooks.ESTIMATE.implement
async def estimate(
    session: Session, plan: bytes, day: date, code: str, price: int, currency: str
) -> Estimate | None:
    """Estimate the patient's share of a price under a published plan.

    Raises Refused `claims.bad_plan` or `documents.*`.
    """
    plan_version = await Plans(session).on(plan, day)
    if plan_version is None or plan_version.currency != currency:
        return None
    needs_place = plan_version.lacks_place(Line(number=1, service=(code,), net=price))
    return None if needs_place else estimate_under(plan_version, code, price)


def estimate_under(plan: Plan, code: str, price: int) -> Estimate:
    """Return the patient's share of one unit of a service. `portal/benefits.ts` must give the same result."""
    index = plan.entry_for_code(code)
    if index is None or not (plan_service := plan.services[index]).pays_percent:
        return Estimate(price, price)
    allowed = price if plan_service.price_per_unit is None else min(price, plan_service.price_per_unit)

    def share(deductible_left: int) -> int:
        deductible = 0 if plan_service.before_deductible else deductible_left
        copayment = plan_service.copay_per_line + plan_service.copay_per_unit
        total = sum(cost_sharing.split(allowed, deductible, copayment, plan_service.pays_percent))
        return total if plan.patient_pays_at_most is None else min(total, plan.patient_pays_at_most)

    return Estimate(share(0), share(plan.deductible))
