"""The hook that lets other applications estimate a patient's share of a price (`appkit.hooks`)."""

from __future__ import annotations

from datetime import date

from consilium.appkit import Estimate, hooks
from consilium.applications.claims.model.plan_terms import Plan
from consilium.applications.claims.workflows.published_plans import Plans
from consilium.client import Session


@hooks.ESTIMATE.implement
async def estimate(
    session: Session, plan: bytes, day: date, code: str, price: int, currency: str
) -> Estimate | None:
    """Estimate the patient's share of a price under a published plan.

    Raises Refused `claims.bad_plan` or `documents.*`.
    """
    plan_version = await Plans(session).on(plan, day)
    return (
        estimate_under(plan_version, code, price)
        if plan_version and plan_version.currency == currency
        else None
    )


def estimate_under(plan: Plan, code: str, price: int) -> Estimate:
    """Return the patient's share of one unit of a service. `portal/benefits.ts` must give the same result."""
    index = plan.entry_for((code,))
    if index is None or not (plan_service := plan.services[index]).pays_percent:
        return Estimate(price, price)
    allowed = price if plan_service.price_per_unit is None else min(price, plan_service.price_per_unit)

    def share(deductible_left: int) -> int:
        deductible = 0 if plan_service.before_deductible else min(allowed, deductible_left)
        copay = min(allowed - deductible, plan_service.copay_per_line + plan_service.copay_per_unit)
        total = deductible + copay + (allowed - deductible - copay) * (100 - plan_service.pays_percent) // 100
        return total if plan.patient_pays_at_most is None else min(total, plan.patient_pays_at_most)

    return Estimate(share(0), share(plan.deductible))
