"""The agreements in `consilium demo`: a bonus that awaits the auditor's report, and a proposal to sign."""

from __future__ import annotations

from typing import Final

from consilium.appkit import DemoNetwork, DemoRole, DemoSite, hooks
from consilium.applications.agreements import client
from consilium.applications.agreements.demo.story import BONUS, CODE, signed_bonus
from consilium.contracts.api import DAY_MS

ROLES: Final = (
    DemoRole(
        name="contract-manager",
        title={"en": "Contract manager", "de": "Vertragsmanagement"},
        description={
            "en": "Read and sign an insurer's proposal, and collect a bonus once the outcomes auditor has reported.",
            "de": "Unterzeichnen Sie das Angebot einer Kasse, und rufen Sie nach der Ergebnisprüfung einen Bonus ab.",
        },
        person="Miriam Adeyemi",
        site=DemoSite.HOSPITAL,
        page="agreements",
        staff_roles=("agreements.contract-manager",),
    ),
    DemoRole(
        name="outcomes-auditor",
        title={"en": "Outcomes auditor", "de": "Ergebnisprüfung"},
        description={
            "en": "Report Riverside's readmissions. At most 8 in 100 earn the hospital its bonus.",
            "de": "Melden Sie die Wiederaufnahmen in Riverside. Bei höchstens 8 von 100 erhält die Klinik ihren Bonus.",
        },
        person="Jonas Keller",
        site=DemoSite.UNIVERSITY,
        page="agreements",
        staff_roles=("agreements.contract-clerk",),
    ),
)


async def seed(demo: DemoNetwork) -> None:
    """Seed the demo: the insurer opens a currency, the parties sign a bonus, and the insurer proposes per-visit pay."""
    insurer, hospital = demo.session(DemoSite.INSURER), demo.session(DemoSite.HOSPITAL)
    currency_id = (await hooks.ISSUE.provider()(insurer, CODE, 100 * BONUS)).id
    await signed_bonus(
        {"hospital": hospital, "auditor": demo.session(DemoSite.UNIVERSITY), "insurer": insurer}, currency_id
    )
    template, end_ms = client.read_template("monthly-visits"), insurer.clock_ms + 365 * DAY_MS
    parties = {"insurer": insurer.identity, "clinic": hospital.identity}
    proposal_id, _ = await client.propose(
        insurer, template, parties, end_ms, terms={"price": 40_00}, currency=currency_id
    )
    await client.sign(insurer, proposal_id)
