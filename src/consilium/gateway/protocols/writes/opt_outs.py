"""Make the answer to a written denial true: it is in force (201), it waits (202), or it is refused (422)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from consilium.client.operations.consent import sharing
from consilium.client.rpc.quorum import require_quorum
from consilium.contracts.people.choices import AGREED
from consilium.contracts.records.records import PATIENTS
from consilium.database import Database
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.writes.errors import INVALID
from consilium.gateway.protocols.writes.requests import WriteResult
from consilium.gateway.protocols.writes.steps import Step
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.role_limits import RoleScopes
from consilium.ingest.consent.choices import is_denial, stated_choice
from consilium.ingest.denials import NOT_APPLIED, Denials
from consilium.ingest.queue.api import IngestionQueue, QueuedBatchStatus
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_transient_error

LEDGER_WAIT_S: Final = 10.0


async def require_applicable(requester: FhirRequester, database: Database, steps: Sequence[Step]) -> None:
    """Raise Refused `consent.not_applied` if a write has a denial that would have no effect."""
    for step in steps:
        resource = step.request.value or step.value
        if is_denial(resource) or await is_agreement(requester, resource):
            if not may_apply(requester):
                subject = "a denial" if is_denial(resource) else "an agreement"
                raise HttpError(NOT_APPLIED, f"an app needs the scope Consent.cd to apply {subject}", INVALID)
            await _completes(Denials(requester.session, database).check(step.patient, resource))


def may_apply(requester: FhirRequester) -> bool:
    """Return whether a requester's Consents take effect. Every app gets `Consent.c`, which only lets it propose."""
    token = requester.scopes.token if isinstance(requester.scopes, RoleScopes) else requester.scopes
    return requester.is_service or token.may("d", "Consent") or token.may("c", "Patient")


async def is_agreement(requester: FhirRequester, resource: Mapping[str, Any]) -> bool:
    """Return whether a Consent becomes an agreement to sharing. Raises Refused `rpc.*` if the node cannot tell."""
    if resource.get("resourceType") != "Consent":
        return False
    choice = stated_choice(resource, requester.session.clock_ms)
    is_permit = choice is not None and choice.decision == AGREED
    return is_permit and await sharing.rule(requester.session) is not None


async def confirmed(
    requester: FhirRequester,
    database: Database,
    queue: IngestionQueue,
    resource: Mapping[str, Any],
    result: WriteResult,
) -> WriteResult:
    """Apply a stored denial ahead of the queue, which may be long and ignores a repeated request."""
    if not is_denial(resource) and not await is_agreement(requester, resource):
        return result
    if result.entry is None:
        raise HttpError(NOT_APPLIED, "the Consent names no patient", INVALID)
    patient, record = result.entry.patient, await queue.find(result.entry.record)
    is_queued = record is not None and record.batch.status is QueuedBatchStatus.PENDING

    is_complete = False

    async def apply() -> None:
        nonlocal is_complete
        if record is not None and await requester.session.state(PATIENTS, patient) is None:
            require_quorum()
            await queue.settled(record.batch.key)
        is_complete = await Denials(requester.session, database).apply(patient, resource)

    if await _completes(apply()):
        return result if is_complete else replace(result, status=202)
    if not is_queued:
        raise HttpError(
            NOT_APPLIED, "the ledger is unavailable", ErrorStatus(503, "transient"), remedy="Send it again."
        )
    return replace(result, status=202)


async def _completes(work: Awaitable[None]) -> bool:
    """Return False if an outage prevents the work. Any other error is raised with the status 422."""
    try:
        await asyncio.wait_for(work, LEDGER_WAIT_S)
    except TimeoutError:
        return False
    except Refused as refusal:
        if not is_transient_error(refusal):
            raise HttpError(NOT_APPLIED, refusal.detail or refusal.entry.cause, INVALID) from None
        return False
    return True
