"""Dispense from a typed quantity or from a MedicationDispense that the pharmacy's system wrote."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from consilium.appkit import Node, Sale, hooks, moment, wall_ms
from consilium.applications.prescription import client
from consilium.applications.prescription.client import SlipStatus, dispense_checks
from consilium.applications.prescription.client.submission import Keep
from consilium.applications.prescription.errors import OTHER_ORDER, STOPPED
from consilium.applications.prescription.formats import fhir, typed_orders
from consilium.applications.prescription.model.document import NAMES_MAX, Dispense, Prescription
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.client import Session, as_one, read_given, reading_private_data
from consilium.formats import DOCUMENT_BYTES_MAX, recognition, strict, terminology
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import Database

_TIME: Final = re.compile(r"\d{4}-\d{2}-\d{2}[T ]\d", re.ASCII)


def parse_past_time(text: str) -> int:
    """Parse a past date and time into milliseconds since 1970. Raises Refused `cli.bad_value`."""
    if _TIME.match(text) is None:
        raise Refused(
            "cli.bad_value",
            f"{text[:80]!r}: give the date, time and time zone, such as 2026-12-24T09:30+01:00",
        )
    time_ms = moment(text, 0)
    if time_ms > wall_ms():
        raise Refused("cli.bad_value", f"{text[:80]!r} is in the future: give the time of the supply")
    return time_ms


def pack_sale(
    session: Session, node: Node | Database, pack_codes: Sequence[str]
) -> AbstractAsyncContextManager[Sale]:
    """Look up scanned packs without selling them. Raises Refused `application.not_offered`, `supply.*`."""
    open_sale = hooks.PACKS.provider()
    return open_sale(session, node, pack_codes)


async def _require_not_ended(dispensing_point: DispensingPoint, status: SlipStatus) -> None:
    """Raise Refused `prescription.stopped` if this institution's own prescriber has ended a valid prescription."""
    store, state = dispensing_point.slips.database_store, status.state
    if store is None or state.stopped or state.state not in ("issued", "claimed"):
        return
    from consilium.applications.prescription.database import restrictions  # A folder needs no database layer.

    order_id = chart_entries.order_id(status.slip)
    restriction = await store.run(lambda transaction: restrictions.find(transaction, order_id))
    if restriction and restriction.action == "end":
        raise STOPPED("a prescriber of this institution has stopped or changed the medicine")


class DispenseInput(NamedTuple):
    """What to dispense: a quantity, a MedicationDispense, and the receipts (`notes`) and GTINs of any packs.

    Without any of these, it is the reported quantity or else all that is available now. `tables` holds the
    institution's drug tables. `event` gives a typed dispense its id, so that a retry is recognised.
    `issuer_confirmed` is the argument of `client.fill`.
    """

    amount: typed_orders.Amount | None
    dispense_file: Path | bytes | None
    notes: tuple[str, ...] = ()
    gtins: tuple[str, ...] = ()
    tables: terminology.Tables | None = None
    event: str = ""
    issuer_confirmed: bool = False

    async def record(
        self,
        operation: Callable[..., Awaitable[SlipStatus]],
        dispensing_point: DispensingPoint,
        status: SlipStatus,
        outbox_store: Keep,
        *,
        at_ms: int | None = None,
    ) -> SlipStatus:
        """Record the dispensing with `operation`, which is `client.fill`, `client.report` or `client.supply`.

        The time of handover is `at_ms`, or else now.
        """
        is_fill = operation is client.fill
        if is_fill:
            await _require_not_ended(dispensing_point, status)
            operation = partial(operation, issuer_confirmed=self.issuer_confirmed)
        is_unspecified = (
            self.amount is None
            and self.dispense_file is None
            and not (self.notes or self.gtins or self.event)
        )
        if is_unspecified and is_fill and status.state.reported is not None:
            return await operation(dispensing_point.session, status, keep=outbox_store)
        # the operation raises the same error, unless the ledger has a more specific one
        with suppress(Refused):
            status = await client.show(dispensing_point.session, status)
        handover_time = datetime.fromtimestamp((at_ms or await dispensing_point.session.tip_ms()) / 1000, UTC)
        prescription = None if status.text is None else status.text.prescription
        accepted_statuses = (
            fhir.REPORTABLE_STATUSES if operation is client.report else fhir.HANDED_OVER_STATUSES
        )
        event_id = self.event if at_ms is None else f"{dispensing_point.session.identity.hex()}/{at_ms}"
        dispenses = self._dispenses(prescription, handover_time, event_id, accepted_statuses)
        if self.gtins and status.text is not None:
            with reading_private_data():
                dispense_checks.require_packs(
                    status.text, self.gtins, dispenses, self.tables or terminology.Tables()
                )
        if self.notes:
            dispenses = [typed_orders.with_packs(dispenses[0], self.notes), *dispenses[1:]]
        return await operation(
            dispensing_point.session, status, dispenses, tables=self.tables, keep=outbox_store
        )

    async def from_packs(
        self,
        dispensing_point: DispensingPoint,
        node: Node | Database,
        pack_codes: Sequence[str],
        status: SlipStatus,
        outbox_store: Keep,
    ) -> SlipStatus:
        """Fill the prescription and sell these packs atomically.

        The dispensing record gives the patient their receipts.
        """
        async with pack_sale(dispensing_point.session, node, pack_codes) as sale:
            input_with_packs = self._replace(notes=tuple(map(str, sale.notes)), gtins=tuple(sale.gtins))

            async def fill(atomic_session: Session) -> SlipStatus:
                return await input_with_packs.record(
                    client.fill, replace(dispensing_point, session=atomic_session), status, outbox_store
                )

            fill_result, _ = await as_one(dispensing_point.session, fill, sale.sell)
        new_status: SlipStatus = fill_result
        return new_status

    def dispenses(self, prescription: Prescription, handover_time: datetime) -> list[Dispense]:
        """Return the dispenses that a fill would record, before any packs are added."""
        return self._dispenses(prescription, handover_time, self.event, fhir.HANDED_OVER_STATUSES)

    def _dispenses(
        self,
        prescription: Prescription | None,
        handover_time: datetime,
        event_id: str,
        accepted_statuses: Collection[str],
    ) -> list[Dispense]:
        if self.dispense_file is None:
            return [
                typed_orders.dispense(self._substituted(prescription), self.amount, handover_time, event_id)
            ]
        dispense_file = self.dispense_file
        raw, source = (
            (dispense_file, "the request")
            if isinstance(dispense_file, bytes)
            else (read_given(dispense_file, DOCUMENT_BYTES_MAX), str(dispense_file))
        )
        recognition.refuse_other_formats(raw, expected="a FHIR R4 MedicationDispense")
        all_dispenses = fhir.read_dispenses(raw, statuses=accepted_statuses)
        # A resource id is local to one system, so only business identifiers show that an order is another one.
        order_identifiers = () if prescription is None else fhir.identifiers_of(prescription)
        matching_dispenses = fhir.read_dispenses(raw, order_identifiers, statuses=accepted_statuses)
        if not matching_dispenses:
            raise OTHER_ORDER(f"{source} has no MedicationDispense for {', '.join(order_identifiers)}")
        if len(matching_dispenses) < len(all_dispenses):
            strict.note(
                f"{len(all_dispenses) - len(matching_dispenses)} dispenses in the file are for other orders, "
                "and were not recorded."
            )
        if self.amount is None or len(matching_dispenses) != 1:
            return matching_dispenses
        amount, unit = typed_orders.normalise_amount(self.amount)
        return [msgspec.structs.replace(matching_dispenses[0], amount=amount, unit=unit)]

    def _substituted(self, prescription: Prescription | None) -> Prescription | None:
        """Return a copy of the prescription whose product codes are the GTINs of the scanned packs. If the packs are
        the ordered product, return it unchanged.
        """
        if prescription is None or not self.gtins:
            return prescription
        codes = tuple(f"{dispense_checks.GTIN_SYSTEM}|{gtin}" for gtin in self.gtins)[:NAMES_MAX]
        if set(map(terminology.Code.parse, codes)) <= set(map(terminology.Code.parse, prescription.products)):
            return prescription
        return msgspec.structs.replace(prescription, medicine="", products=codes)
