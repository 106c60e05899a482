"""Turn a FHIR document or a typed order into prescriptions, with the limits that a country's rules impose."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple
from zoneinfo import ZoneInfo

import msgspec

from consilium.applications.prescription.errors import BAD_MEMBER
from consilium.applications.prescription.formats import fhir, ncpdp, typed_orders
from consilium.applications.prescription.formats.fhir_values import document_of
from consilium.applications.prescription.model import schedules
from consilium.applications.prescription.model.document import Limits, Prescription
from consilium.applications.prescription.model.limits import limits_of
from consilium.applications.prescription.model.rules import form
from consilium.applications.prescription.model.rules.adopted import rules_in_force
from consilium.applications.prescription.model.rules.form import PLAIN
from consilium.client import Session, read_given
from consilium.contracts.api import DAY_MS
from consilium.formats import DOCUMENT_BYTES_MAX, recognition, strict, terminology
from consilium.ledger.api import Refused


class Ordered(NamedTuple):
    """A prescription for one medicine with its limits. `source` names the rules, and is empty for the general ones."""

    prescription: Prescription
    limits: Limits
    source: str


def as_fhir(raw: bytes) -> bytes:
    """Return a prescription file as FHIR, converting an NCPDP SCRIPT NewRx. Raises Refused `bundle.other_format`."""
    recognition.refuse_other_formats(raw, ("ncpdp",), "FHIR R4 and NCPDP SCRIPT NewRx")
    return raw if recognition.recognise(raw) is None else ncpdp.as_fhir(raw)


async def parse_orders(
    session: Session,
    order: typed_orders.Order | Path | bytes,
    doctor_name: str,
    until_ms: int | None,
    country: str | None,
    on_skipped: Callable[[fhir.Order], None] = lambda request: None,
    tables: terminology.Tables | None = None,
) -> Sequence[Ordered]:
    """Return one prescription for each medicine, under the network's rules for `country` or the document's country.

    `on_skipped` is called with each request that is omitted because it has ended. `tables` holds the institution's
    drug tables, which give controlled-substance schedules. Raises Refused `prescription.*`,
    `bundle.*`, `cli.unreadable`.
    """
    time_ms = await session.tip_ms()
    if isinstance(order, Path):
        raw = as_fhir(read_given(order, DOCUMENT_BYTES_MAX))
    elif isinstance(order, bytes):
        raw = order
    else:
        raw = typed_orders.request(order, doctor_name, datetime.fromtimestamp(time_ms / 1000, UTC))
    document_country = fhir.rules_for_document(document_of(raw)).country
    adopted_rules = await rules_in_force(session.rpc, document_country if country is None else country)
    rules = adopted_rules.rules
    if country and rules.country == PLAIN != country.lower():
        known_countries = ", ".join(name for name in form.shipped() if name != PLAIN)
        raise Refused(
            "cli.bad_value",
            f"{country[:40]!r}: rules exist for {known_countries}; omit the country to use the general rules",
        )
    tables = tables or terminology.Tables()
    parsed_orders = fhir.read_orders(raw, rules, partial(schedules.marks, tables))
    prescriptions = [
        parsed_order.prescription
        for parsed_order in parsed_orders
        if parsed_order.status not in fhir.ENDED_STATUSES
    ]
    # Check every request before the caller issues the first. If all have ended, the error names a status.
    for prescription in prescriptions or [parsed_orders[0].prescription]:
        fhir.require_dispensable(prescription, is_new=True)
        if prescription.amount is None:
            raise BAD_MEMBER(
                f"MedicationRequest.dispenseRequest.quantity: missing in {prescription.request!r}"
            )
        if notice := schedules.notice(prescription, rules, tables):
            strict.note(notice)
    for request in parsed_orders:
        if request.status in fhir.ENDED_STATUSES:
            on_skipped(request)
    if until_ms is not None:
        # A typed date arrives as the end of that day in UTC, and means the same date in every time zone.
        zone = ZoneInfo(rules.zone) if until_ms % DAY_MS else UTC
        last_day = datetime.fromtimestamp((until_ms - 1) / 1000, zone).date()
        prescriptions = [
            msgspec.structs.replace(prescription, last_day=last_day) for prescription in prescriptions
        ]
    rules_source = "" if rules.country == PLAIN else adopted_rules.source
    return [
        Ordered(prescription, limits_of(prescription, rules, now_ms=time_ms), rules_source)
        for prescription in prescriptions
    ]
