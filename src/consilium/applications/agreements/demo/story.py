"""`consilium demo agreements`: a bonus that is paid once, and one that goes back to the insurer."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.appkit import Stage, hooks
from consilium.applications.agreements import client
from consilium.applications.agreements.workflows import details
from consilium.client import Session, new_id
from consilium.contracts.api import DAY_MS
from consilium.formats import money

INSTITUTIONS: Final = ("Hill Hospital", "Lake Auditors", "Harbour Insurance", "Trust Bank")
CODE: Final = "CHF"
BONUS: Final = 50_000_00


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    teller = stage.teller
    hospital, auditor, insurer, bank = stage.sessions
    currency_id = (await hooks.ISSUE.provider()(bank, CODE, 10 * BONUS)).id
    await hooks.PAYMENTS.provider()(bank, currency_id, [(insurer.identity, 2 * BONUS, new_id())])
    parties = {"hospital": hospital, "auditor": auditor, "insurer": insurer}

    teller.heading("Three institutions sign an agreement")
    first_agreement_id = await signed_bonus(parties, currency_id)
    teller.tell("The agreement is a document with guards in Cedar, so no node needs new software. It says:")
    for sentence in (
        await details.details(insurer, await client.agreement(insurer, first_agreement_id), b"")
    ).sentences:
        teller.tell(f"- {sentence}")

    teller.heading("Only the auditor's numbers release the bonus")
    passing_report = {"patients": 200, "readmissions": 14}
    teller.tell(f"{INSTITUTIONS[3]}, which is not a party, reports that the target was met:")
    await stage.refused(
        client.move(bank, first_agreement_id, "report_target_met", passing_report), "agreements"
    )
    teller.tell("The auditor claims the same for 17 readmissions among 200 patients:")
    await stage.refused(
        client.move(auditor, first_agreement_id, "report_target_met", {**passing_report, "readmissions": 17}),
        "agreements",
    )
    await client.move(auditor, first_agreement_id, "report_target_met", passing_report)
    teller.tell("The auditor reports 14 readmissions among 200 patients, and the hospital collects:")
    settlement = await client.settle(hospital, first_agreement_id)
    teller.answer(f"{money.written(settlement.collected, 2)} {CODE} went to {INSTITUTIONS[0]}.", True)
    teller.tell("The auditor repeats the report, which would be a second payment:")
    await stage.refused(
        client.move(auditor, first_agreement_id, "report_target_met", passing_report), "agreements"
    )

    teller.heading("If the target is missed, the money goes back")
    second_agreement_id = await signed_bonus(parties, currency_id)
    await client.move(
        auditor, second_agreement_id, "report_target_missed", {**passing_report, "readmissions": 31}
    )
    teller.tell("Under a second agreement, the auditor reports 31 readmissions among 200 patients:")
    returned_amount = (await client.settle(hospital, second_agreement_id)).returned
    teller.answer(f"{money.written(returned_amount, 2)} {CODE} went back to {INSTITUTIONS[2]}.", True)
    teller.tell(
        "`consilium agreements templates` lists the other templates, and `agreements try` tests your own."
    )


async def signed_bonus(parties: Mapping[str, Session], currency_id: bytes) -> bytes:
    """Propose the readmission bonus for a year, have the parties sign it in order, and return its id."""
    insurer, template = parties["insurer"], client.read_template("readmission-bonus")
    roles, end_ms = (
        {role: party_session.identity for role, party_session in parties.items()},
        insurer.clock_ms + 365 * DAY_MS,
    )
    agreement_id, _ = await client.propose(
        insurer, template, roles, end_ms, terms={"bonus": BONUS}, currency=currency_id
    )
    for session in parties.values():
        await client.sign(session, agreement_id)
    return agreement_id
