"""Dispense from a typed quantity or from a MedicationDispense that the pharmacy's system wrote."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from consilium.appkit import Node, Sale, hooks, moment, wall_ms
from consilium.applications.prescription import client
from consilium.applications.prescription.client import SlipStatus, dispense_checks
from consilium.applications.prescription.client.submission import Keep
from consilium.applications.prescription.errors import OTHER_ORDER
from consilium.applications.prescription.formats import fhir, typed_orders
from consilium.applications.prescription.model.document import NAMES_MAX, Dispense, Prescription
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.client import Session, as_one, read_given, reading_private_data
from consilium.formats import DOCUMENT_BYTES_MAX, recognition, strict, terminology
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import Database

_TIME: Final = re.compile(r"\d{4}-\d{2}-\d{2}[T ]\d", re.ASCII)


def past(text: str) -> int:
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
    session: Session, chosen: Node | Database, codes: Sequence[str]
) -> AbstractAsyncContextManager[Sale]:
    """Look up scanned packs without selling them. Raises Refused `application.not_offered`, `supply.*`."""
    packs = hooks.PACKS.provider()
    return packs(session, chosen, codes)


class DispenseInput(NamedTuple):
    """What to dispense: a quantity, a MedicationDispense, and the receipts (`notes`) and GTINs of any packs.

    Without any of these, it is the reported quantity or else all that is available now. `tables` holds the
    institution's drug tables. `event` gives a typed dispense its id, so that a retry is recognised.
    """

    amount: typed_orders.Amount | None
    dispense_file: Path | bytes | None
    notes: tuple[str, ...] = ()
    gtins: tuple[str, ...] = ()
    tables: terminology.Tables | None = None
    event: str = ""

    async def by(
        self,
        act: Callable[..., Awaitable[SlipStatus]],
        here: DispensingPoint,
        found: SlipStatus,
        keep: Keep,
        *,
        at_ms: int | None = None,
    ) -> SlipStatus:
        """Record the dispensing through `client.fill`, `report` or `supply`, as handed over now or at `at_ms`."""
        is_unsaid = (
            self.amount is None
            and self.dispense_file is None
            and not (self.notes or self.gtins or self.event)
        )
        if is_unsaid and act is client.fill and found.state.reported is not None:
            return await act(here.session, found, keep=keep)
        # the operation raises the same error, unless the ledger has a more specific one
        with suppress(Refused):
            found = await client.show(here.session, found)
        handed_over = datetime.fromtimestamp((at_ms or await here.session.tip_ms()) / 1000, UTC)
        prescription = None if found.text is None else found.text.prescription
        states = fhir.BEING_GIVEN if act is client.report else fhir.GIVEN
        event = self.event if at_ms is None else f"{here.session.identity.hex()}/{at_ms}"
        dispenses = self._dispenses(prescription, handed_over, event, states)
        if self.gtins and found.text is not None:
            with reading_private_data():
                dispense_checks.require_packs(
                    found.text, self.gtins, dispenses, self.tables or terminology.Tables()
                )
        if self.notes:
            dispenses = [typed_orders.with_packs(dispenses[0], self.notes), *dispenses[1:]]
        return await act(here.session, found, dispenses, tables=self.tables, keep=keep)

    async def from_packs(
        self,
        here: DispensingPoint,
        chosen: Node | Database,
        codes: Sequence[str],
        found: SlipStatus,
        keep: Keep,
    ) -> SlipStatus:
        """Fill the prescription and sell these packs atomically.

        The dispensing record gives the patient their receipts.
        """
        async with pack_sale(here.session, chosen, codes) as sale:
            given = self._replace(notes=tuple(map(str, sale.notes)), gtins=tuple(sale.gtins))

            async def fill(part: Session) -> SlipStatus:
                return await given.by(client.fill, replace(here, session=part), found, keep)

            filled, _ = await as_one(here.session, fill, sale.sell)
        done: SlipStatus = filled
        return done

    def dispenses(self, prescription: Prescription, handed_over: datetime) -> list[Dispense]:
        """Return the dispenses that a fill would record, before any packs are added."""
        return self._dispenses(prescription, handed_over, self.event, fhir.GIVEN)

    def _dispenses(
        self, prescription: Prescription | None, handed_over: datetime, event: str, states: Collection[str]
    ) -> list[Dispense]:
        if self.dispense_file is None:
            return [typed_orders.dispense(self._substituted(prescription), self.amount, handed_over, event)]
        given = self.dispense_file
        raw, source = (
            (given, "the request")
            if isinstance(given, bytes)
            else (read_given(given, DOCUMENT_BYTES_MAX), str(given))
        )
        recognition.refuse_other_formats(raw, expected="a FHIR R4 MedicationDispense")
        every = fhir.read_dispenses(raw, states=states)
        # A resource id is local to one system, so only business identifiers show that an order is another one.
        order = () if prescription is None else fhir.identifiers_of(prescription)
        found = fhir.read_dispenses(raw, order, states=states)
        if not found:
            raise OTHER_ORDER(f"{source} has no MedicationDispense for {', '.join(order)}")
        if len(found) < len(every):
            strict.note(
                f"{len(every) - len(found)} dispenses in the file are for other orders, and were not recorded."
            )
        if self.amount is None or len(found) != 1:
            return found
        amount, unit = typed_orders.counted(self.amount)
        return [msgspec.structs.replace(found[0], amount=amount, unit=unit)]

    def _substituted(self, prescription: Prescription | None) -> Prescription | None:
        """Return the prescription with the scanned packs as its product, unless they are the ordered product."""
        if prescription is None or not self.gtins:
            return prescription
        codes = tuple(f"{dispense_checks.GTIN_SYSTEM}|{gtin}" for gtin in self.gtins)[:NAMES_MAX]
        if set(map(terminology.Code.parse, codes)) <= set(map(terminology.Code.parse, prescription.products)):
            return prescription
        return msgspec.structs.replace(prescription, medicine="", products=codes)
