"""The handlers for secure aggregations, and the job that computes the rounds of those that a steward has approved."""

from __future__ import annotations

from functools import partial
from typing import Final

import msgspec

from consilium.appkit import Context, ItemId, JobContext, JobItems, Request
from consilium.applications.questions import client
from consilium.applications.questions.client.secure import reports
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.routes import bodies
from consilium.applications.questions.routes.tables import UNREADABLE, path_id, store_of
from consilium.client import Session, in_parts
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused

INTERVAL_S: Final = 3.0
WAIT_S: Final = 10.0
"""How long one run of the job waits for the other institutions of a running aggregation."""
AGGREGATION_TIMEOUT_S: Final = 3_600.0


async def list_aggregations(context: Context, _request: Request) -> list[bodies.Aggregation]:
    """List the recent aggregations that the institution requested or was asked to join."""
    aggregations = await reports.aggregations(context.session)
    return await in_parts(
        [aggregation_id for aggregation_id, _ in aggregations], partial(_describe, context.session)
    )


async def read_aggregation(context: Context, request: Request) -> bodies.Aggregation:
    """Return an aggregation, even if it has ended."""
    return await _describe(context.session, path_id(request))


async def request_aggregation(context: Context, request: Request) -> bodies.Aggregation:
    """Request a secure aggregation that fits a regression model or adds up a study's counts."""
    body: bodies.NewAggregation = request.value
    aggregation_id = await client.aggregate(
        context.session,
        [bytes.fromhex(table_id) for table_id in body.tables],
        None if body.model is None else msgspec.json.encode(body.model),
        identifier=context.stable_secret("aggregation")[:ID_BYTES],
    )
    return await _describe(context.session, aggregation_id)


async def decide(context: Context, request: Request) -> bodies.Aggregation:
    """Join or decline an aggregation. Repeating a decision has no second effect."""
    session, aggregation_id = context.session, path_id(request)
    if request.value.decision == "approve":
        await client.join(session, aggregation_id, store_of(context))
    elif (await reports.read_aggregation_state(session, aggregation_id)).stopped is None:
        await client.decline(session, aggregation_id)
    return await _describe(session, aggregation_id)


async def advance(context: JobContext) -> None:
    """Run the pending rounds of every aggregation that the institution has joined."""
    session, store = context.session, context.state.setdefault("store", store_of(context))

    async def contribute(aggregation_id: bytes) -> None:
        aggregation = await reports.read_aggregation_state(session, aggregation_id)
        if version_2.status_of(aggregation, await session.tip_ms()) != "joining":
            await client.contribute(session, aggregation_id, store, WAIT_S)

    aggregation_ids = await store.aggregations(lambda tables: tables.unfinished())
    await JobItems(context, "questions.rounds").for_each(
        aggregation_ids, contribute, ItemId, timeout_s=AGGREGATION_TIMEOUT_S
    )


async def _describe(session: Session, aggregation_id: bytes) -> bodies.Aggregation:
    try:
        report = await reports.aggregation(session, aggregation_id)
    except Refused as refusal:
        if refusal.code not in UNREADABLE:
            raise
        aggregation = await reports.read_aggregation_state(session, aggregation_id)
        outline = _outline(
            session, aggregation_id, aggregation, version_2.status_of(aggregation, await session.tip_ms())
        )
        return msgspec.structs.replace(outline, error=refusal.words)
    return msgspec.structs.replace(
        _outline(session, aggregation_id, report.about, report.status),
        study=bodies.study_of(report.about.study, report.study),
        model=report.formula.definition if report.formula else None,
        findings=report.findings,
        responsible=report.responsible.hex() if report.responsible else None,
        variables=report.variables,
    )


def _outline(
    session: Session, aggregation_id: bytes, aggregation: version_2.Aggregation, status: version_2.Status
) -> bodies.Aggregation:
    awaited_owners = [] if status in ("completed", "stopped") else version_2.awaited(aggregation)
    return bodies.Aggregation(
        id=aggregation_id.hex(),
        asker=aggregation.asker.hex(),
        is_own=aggregation.asker == session.identity,
        until_ms=aggregation.until_ms,
        status=status,
        round=version_2.round_of(aggregation),
        participants=[
            bodies.Participant(
                participant.owner.hex(),
                participant.owner == session.identity,
                bool(participant.key),
                participant.owner in awaited_owners,
            )
            for participant in aggregation.participants
        ],
        reason=aggregation.stopped.reason if aggregation.stopped else None,
    )
