"""Put a choice about sharing on the ledger, however the institution has taken it: at the desk, or from a system.

    form = await ChoiceForms(session, database).record(form)

The form is stored first, so an outage only delays it. The gateway's job `sharing.choices` submits the pending forms.
"""

from __future__ import annotations

import asyncio
from typing import Final

from msgspec.structs import replace

from consilium.client.operations.consent import sharing
from consilium.client.session import Session
from consilium.contracts.people.choices import AGREED, CHOICES, REFUSED
from consilium.database import Database
from consilium.database.exchange import forms, registrations, work
from consilium.database.exchange.forms import Form
from consilium.database.exchange.schema import SCHEMA
from consilium.ingest.review.items import NO_ORIGINAL, NOT_RECORDED, Finding
from consilium.ingest.review.ranking import HARM
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_transient_error

LEDGER_WAIT_S: Final = 10.0
"""How long `record` waits for the ledger. The job takes the form over afterwards."""
_SENDERS_ERRORS: Final = frozenset(
    {"erasure.erased", "sharing.not_allowed", "sharing.outdated", "sharing.refusal_stands"}
)
"""The errors that concern the choice itself. After any other, the form stays pending and becomes a failed item."""


class ChoiceForms:
    """Records the choices of one institution. Methods raise Refused `database.*`."""

    def __init__(self, institution: Session, database: Database) -> None:
        self._institution = institution
        self._database = database

    async def record(self, form: Form) -> Form:
        """Store a form and submit it. Return it as `recorded`, `refused`, or `pending` during an outage.

        Recording a form with the same id again has no second effect. Raises Refused if the ledger cannot take any
        choice, for example before protocol version 10. The form then stays pending too.
        """

        def store() -> Form:
            self._database.prepare(SCHEMA)
            with self._database.write() as transaction:
                return forms.add(transaction, form, self._institution.clock_ms + round(LEDGER_WAIT_S * 1_000))

        stored = await self._database.run(store)
        try:
            async with asyncio.timeout(LEDGER_WAIT_S):
                return await self.submit(stored, is_watched=True)
        except TimeoutError:
            return stored
        except Refused as refusal:
            if not is_transient_error(refusal):
                raise
            return stored

    async def submit(self, form: Form, *, is_watched: bool = False) -> Form:
        """Submit a pending form, and store its outcome.

        If the ledger refuses it, a review item opens, unless `is_watched` says that the caller reports the outcome.
        """
        if form.state != "pending":
            return form
        try:
            entry = await self._institution.state(CHOICES, form.account)
            if entry is None or entry.own is None or entry.own.form != form.id:
                await sharing.choose(
                    self._institution,
                    form.account,
                    form.decision,
                    keep_permits=form.keeps_permits,
                    chosen_ms=form.chosen_ms,
                    is_imported=form.evidence == "imported",
                    form=form.id,
                )
            form = replace(form, state="recorded")
        except Refused as refusal:
            if refusal.code not in _SENDERS_ERRORS:
                raise
            form = replace(form, state="refused", refusal=refusal.code)
            if not is_watched and refusal.code != "erasure.erased":
                await asyncio.to_thread(self._hold, form, refusal)
        await self._database.run(self._save, form)
        return form

    def _save(self, form: Form) -> None:
        now_ms = self._institution.clock_ms
        with self._database.write() as transaction:
            forms.save(transaction, form)
            asks_for_search = form.decision == AGREED and form.evidence != "imported"
            if (
                form.state == "recorded"
            ):  # An older patient may have no registration yet, and her choice needs one.
                registrations.change(
                    transaction,
                    form.account,
                    lambda stored: registrations.with_search(stored, now_ms) if asks_for_search else stored,
                )
            work.request(transaction, form.account)

    def _hold(self, form: Form, refusal: Refused) -> None:
        finding = Finding(
            key=self._database.lookup("exchange.refused form", form.id),
            kind=NOT_RECORDED,
            source=form.taken_by,
            label=f"Choice {form.id.hex()}",
            format=NO_ORIGINAL,
            original=b"",
            code=refusal.code,
            message=f"The patient's choice about sharing was not applied. {refusal.entry.cause}",
            accounts=[form.account],
            context={HARM: "high"} if form.decision == REFUSED else {},
        )
        ReviewQueue(self._database).hold(finding, is_acknowledged=True)
