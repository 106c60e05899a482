"""Enforce the denials in the ingestion queue immediately, and put them on the ledger ahead of the queue.

For example, an EHR posts a Consent that blocks a doctor during an outage. The queue calls `note_queued`, so the doctor
is refused from then on. When the network returns, the job `restrictions.queued` applies the Consent.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.client.pending_restrictions import PendingRestriction
from consilium.client.rpc.quorum import Quorum, require_quorum
from consilium.client.rpc.tips import tip_of
from consilium.client.session import Session
from consilium.contracts.people.choices import REFUSED
from consilium.contracts.records.records import PATIENTS
from consilium.database import Database, DatabaseTransaction, pending_restrictions
from consilium.database.exchange import forms, schema as exchange_schema
from consilium.database.exchange.forms import Form
from consilium.database.jobs import WorkQueue
from consilium.database.pending_restrictions import ENTRIES, SCHEMA
from consilium.ingest.choice_forms import ChoiceForms
from consilium.ingest.consent.choices import is_denial, read_denial
from consilium.ingest.consent.fhir_import import placeholder_class_map
from consilium.ingest.denials import Denials
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import is_transient_error

SOURCE: Final = "FHIR Consent"
POLL_S: Final = 2.0
RETRY_S: Final = 5.0
ENROLMENT_RECHECK_MS: Final = 60_000
NODE_WAIT: Final = Retry(first_s=0.25, max_s=1.0, within_s=10.0)
"""How long a patient's records wait for the node to submit her signed restrictions, before their next attempt."""
_ANY_CHAIN: Final = bytes(32)


def prepare(database: Database) -> None:
    """Prepare the stores that this module uses. Call it before `note_queued`, outside a transaction. This blocks."""
    database.prepare(SCHEMA)
    database.prepare(exchange_schema.SCHEMA)


def note_queued(transaction: DatabaseTransaction, account: bytes, consent_resources: Sequence[bytes]) -> None:
    """Store the denials among a batch's Consents, which are JSON. The batch must have passed the identity check."""
    now_ms = wall_ms()
    for raw_resource in consent_resources:
        if not is_denial(resource := json.loads(raw_resource)):
            continue
        try:
            draft = read_denial(resource, placeholder_class_map(_ANY_CHAIN, account), now_ms)
        except Refused:  # The import opens a review item for a denial that is unclear.
            continue
        key = transaction.database.lookup("pending_restrictions.consent", account, raw_resource)
        restriction = PendingRestriction(key, account, now_ms, tuple(draft.provisions), consent=raw_resource)
        pending_restrictions.add(transaction, restriction)


def has_pending(database: Database, account: bytes) -> bool:
    """Return whether `submit_pending` may have work for an account. This blocks."""
    return any(_submittable(database, account))


async def submit_pending(session: Session, database: Database, account: bytes) -> None:
    """Put an account's pending restrictions and refusals on the ledger. Raises only errors that may pass.

    It does not wait for a patient who is not enrolled yet, or for a restriction that only she can sign again.
    """
    restrictions, refusals = await database.query_grouped(_submittable, database, account)
    if not (restrictions or refusals) or not await _is_enrolled(session, account):
        return
    for restriction in restrictions:
        if restriction.consent:
            await _apply(session, database, account, restriction)
    for form in refusals:
        try:
            await ChoiceForms(session, database).submit(form)
        except Refused as refusal:
            if is_transient_error(refusal):  # The job `sharing.choices` reports any other error.
                raise

    async def has_node_finished() -> bool:
        remaining_restrictions, _ = await database.query(_submittable, database, account)
        return not any(restriction.transaction for restriction in remaining_restrictions)

    if not await NODE_WAIT.poll(has_node_finished):
        raise Refused("transaction.postponed", "the patient's restriction must reach the ledger first")


def queued_restrictions_job(session: Session, database: Database) -> WorkQueue[PendingRestriction]:
    """Return the job that applies the queued denials. This blocks."""
    prepare(database)
    quorum = Quorum(partial(tip_of, session.rpc))

    def postpone(restriction: PendingRestriction) -> None:
        is_queued = (ENTRIES.c.key == restriction.key) & ENTRIES.c.due_ms.is_not(None)
        with database.write() as transaction:
            due_ms = session.clock_ms + ENROLMENT_RECHECK_MS
            transaction.execute(ENTRIES.update().where(is_queued).values(due_ms=due_ms))

    async def handle(restriction: PendingRestriction) -> None:
        async with quorum.without_waiting():
            require_quorum()
        if restriction.patient is None or not await _is_enrolled(session, restriction.patient):
            await database.run(postpone, restriction)
        else:
            await _apply(session, database, restriction.patient, restriction)

    return WorkQueue[PendingRestriction](
        name="restrictions.queued",
        database=database,
        clock_ms=lambda: session.clock_ms,
        table=ENTRIES,
        key=("key",),
        read=lambda transaction, rows: transaction.unpack(rows[0].value, PendingRestriction),
        handle=handle,
        poll_interval_s=POLL_S,
        delay_s_max=RETRY_S,
    )


async def _is_enrolled(session: Session, account: bytes) -> bool:
    return await session.state(PATIENTS, account) is not None


def _submittable(database: Database, account: bytes) -> tuple[list[PendingRestriction], list[Form]]:
    with database.read() as transaction:
        restrictions = pending_restrictions.of_patient(transaction, account)
        stored_forms = forms.of_account(transaction, account)
    return (
        [restriction for restriction in restrictions if not restriction.is_held],
        [form for form in stored_forms if (form.decision, form.state) == (REFUSED, "pending")],
    )


async def _apply(
    session: Session, database: Database, account: bytes, restriction: PendingRestriction
) -> None:
    """Apply a queued denial. If that opens a review item instead, a block of a named reader stays in force here."""
    problems = await Denials(session, database).apply_or_hold(
        account, json.loads(restriction.consent), SOURCE
    )

    def store() -> None:
        with database.write() as transaction:
            if problems and restriction.readers:
                pending_restrictions.replace(transaction, restriction, replace(restriction, is_held=True))
            else:
                pending_restrictions.remove(transaction, restriction)

    await database.run(store)
