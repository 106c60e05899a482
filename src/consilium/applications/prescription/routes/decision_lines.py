"""Find a medicine's line in a person's chart, and sort its records by who may read them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from typing import Any

from consilium.appkit import Context, PersonChart, members, sensitivity
from consilium.contracts.api import classes
from consilium.formats import decision_records, encode_document

Record = decision_records.Record[Any]
Line = decision_records.MedicationGroup[Any]


@dataclass(frozen=True, slots=True)
class Audience:
    """The records of one line that are in the same account and the same sensitivity categories, newest first.

    `categories` are those that their content shows. The import gives a decision their exact compartments.
    """

    patient: bytes
    categories: frozenset[int]
    records: list[Record]


async def find_line(person: PersonChart, reference: str) -> tuple[Line, Record] | None:
    """Return the confirmed record with a reference such as `MedicationRequest/<id>`, after its line."""
    lines = await asyncio.to_thread(lambda: person.chart.medication_list.groups)
    matches = (
        (line, record) for line in lines for record in line.records if record.entry.reference == reference
    )
    return next(matches, None)


def find_unconfirmed_line(person: PersonChart, reference: str) -> tuple[Line, Record] | None:
    """Return an unconfirmed record after its line, which also has the past confirmed records of its medicine.

    A stop ends every earlier record of its medicine, so there is no such line while a confirmed one is current. This
    blocks.
    """
    confirmed = person.chart.medication_list
    for line in person.chart.unconfirmed_medication_list.groups:
        if product := next((record for record in line.records if record.entry.reference == reference), None):
            keys = {key for record in line.records for key in confirmed.decisions.keys(record)}
            keys.update(decision_records.substance_key(record.title) for record in line.records)
            same_lines = [
                other
                for other in confirmed.groups
                if any(keys & confirmed.decisions.keys(record) for record in other.records)
            ]
            if any(other.shown for other in same_lines):
                return None
            past_records = [record for other in same_lines for record in other.records]
            records = sorted([*line.records, *past_records], key=decision_records.asserted_ms, reverse=True)
            return replace(line, records=records), product
    return None


async def origins_of(context: Context, line: Line) -> dict[Record, members.Origin]:
    """Return the origins of a line's records. An own record that waits for its batch has none."""
    # The newest version may still wait, in which case the first one, whose id the resource has, is used.
    ids_by_record = {
        record: [
            bytes.fromhex(record_id)
            for record_id in (record.resource["id"], record.entry.record)
            if record_id
        ]
        for record in line.records
    }
    origins = await members.origins_of(context.session, sorted(set[bytes]().union(*ids_by_record.values())))
    return {
        record: origins[record_id]
        for record, record_ids in ids_by_record.items()
        for record_id in record_ids
        if record_id in origins
    }


def audiences_of(line: Line, origins: dict[Record, members.Origin], patient: bytes) -> list[Audience]:
    """Sort a line's records by their readers. This blocks."""
    audiences: dict[object, Audience] = {}
    for record in line.records:
        origin, categories = origins.get(record), frozenset[int]()
        if origin is None or origin.sensitive_compartments:
            categories = sensitivity.categories_of(encode_document(record.resource))
        if origin and origin.sensitive_compartments and not categories:
            categories = frozenset({classes.RESTRICTED})
        account = origin.patient if origin else patient
        key = (account, origin.sensitive_compartments if origin else categories)
        audiences.setdefault(key, Audience(account, categories, [])).records.append(record)
    return list(audiences.values())
