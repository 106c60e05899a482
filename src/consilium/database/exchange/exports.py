"""The exchange's part of a patient's export."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.database.connection import DatabaseTransaction
from consilium.database.exchange import registrations
from consilium.database.exchange.forms import Form
from consilium.database.exchange.matches import Match
from consilium.database.exchange.schema import FORMS, MATCHES
from consilium.formats.person_matching import discovery


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's searches, links and choices for her export. A doubtful match may describe a stranger."""
    if (registration := registrations.find(transaction, patient)) is not None:
        yield "registration", discovery.describe(registration.demographics)
        for member, result in registration.results.items():
            yield "searches", {"provider": member.hex(), "answer": result.grade, "time_ms": result.time_ms}
    for row in transaction.rows_of(MATCHES, patient):
        if (match := transaction.unpack(row.value, Match)).state == "linked":
            # She ends the link by requesting the erasure `end` of the record that holds it.
            ids = {"provider": match.member, "account": match.other, "record": match.record, "end": match.end}
            yield "links", {name: value.hex() for name, value in ids.items()} | {"time_ms": match.time_ms}
    for row in transaction.rows_of(FORMS, patient):
        yield "choices", transaction.unpack(row.value, Form)
