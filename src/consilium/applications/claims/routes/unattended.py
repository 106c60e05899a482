"""The gateway's background jobs for a payer's unattended mode. They do nothing unless the operator has set it up."""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.appkit import Job, JobContext, JobItems
from consilium.applications.claims.cli.payer import ledger_account
from consilium.applications.claims.routes.service import service_of
from consilium.applications.claims.workflows.unattended import UnattendedPayer

DECISION_INTERVAL_S: Final = 2.0
PAYMENT_INTERVAL_S: Final = 30.0


async def decide_new_claims(context: JobContext) -> None:
    """Approve the clean claims and requests that have arrived, and refer the others to a reviewer."""
    job_items = JobItems(context, "claims.decisions")
    if context.settings.unattended is not None:
        await (await _payer_of(context)).decide_new_claims(job_items)
    else:
        await job_items.forget_failures()


async def pay_batches(context: JobContext) -> None:
    """Pay the automatically approved claims from the payer's ledger account."""
    settings, job_items = context.settings.unattended, JobItems(context, "claims.payments")
    if settings is not None and settings.pay:
        payer = await _payer_of(context)
        await payer.pay_batches(partial(ledger_account, context.session, settings.currency), job_items)
    else:
        await job_items.forget_failures()


async def _payer_of(context: JobContext) -> UnattendedPayer:
    service = await service_of(context)
    return UnattendedPayer(service.office.paying, context.settings.unattended, service.lock)


JOBS: Final = (
    Job("decisions", DECISION_INTERVAL_S, decide_new_claims),
    Job("payments", PAYMENT_INTERVAL_S, pay_batches),
)
