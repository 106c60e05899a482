"""Find the lot number and expiry date of an event's goods, wherever the document states them.

They can be in the event's instance or lot master data (ILMD), in extensions of the event as in the GS1 US guideline
for EPCIS 1.0, in the document's master data, or in a GS1 Digital Link. Statements that disagree are a fault.
"""

from __future__ import annotations

import re
from calendar import monthrange
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from datetime import date
from typing import Any, Final, NamedTuple

from consilium.applications.supply.formats import product_names
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.formats.epcis_json import Attribute
from consilium.applications.supply.formats.event_members import EventReader, key_at
from consilium.applications.supply.formats.problems import Faults, quote_value
from consilium.applications.supply.model.events import Label
from consilium.applications.supply.model.gs1_keys import LOT_CHARS_MAX, Key, Lot, Pack, Product, checked_text
from consilium.formats import strict
from consilium.ledger.api import Refused

LOT_NAMES: Final = frozenset({"lotNumber", "hasBatchLotNumber", "batchLotNumber", "batchNumber"})
EXPIRY_NAMES: Final = frozenset({"itemExpirationDate", "expirationDate", "expiryDate"})

_NAMES: Final = LOT_NAMES | EXPIRY_NAMES
_GS1_NAMESPACE: Final = re.compile(r"\{(?:urn:epcglobal:|https?://(?:[a-z]+\.)*gs1(?:us)?\.org/)")
_DAY: Final = re.compile(r"([0-9]{4})(-?)([0-9]{2})\2([0-9]{2})(?:T.*|Z|[+-][0-9]{2}:[0-9]{2})?")

FaultReporter = Callable[[str, str], None]
"""Records a fault, given the field's name and a description."""


class LotAndExpiry(NamedTuple):
    """A lot number and an expiry date. Each is empty if it is not stated."""

    lot: str = ""
    last_day: date | None = None


MasterData = Mapping[Key, LotAndExpiry]


def master_data(attributes: Iterable[Attribute], faults: Faults) -> MasterData:
    """Return the lot number and expiry date of each pack and lot in the master data. Report other attributes as
    skipped.
    """
    fields_by_key: dict[Key, list[tuple[str, Any]]] = defaultdict(list)
    for attribute in attributes:
        name = _local_name(attribute.name)
        if name in _NAMES and isinstance(key := key_at(attribute.subject), Pack | Lot):
            fields_by_key[key].append((name, attribute.value))
        elif not product_names.is_name_attribute(attribute):
            strict.skipped(f"master data {name}")
    return {
        key: _parse_fields(key_fields, lambda name, text: faults.add(f"master data of {key}, {name}", text))  # noqa: B023
        for key, key_fields in fields_by_key.items()
    }


def of_event(reader: EventReader) -> LotAndExpiry:
    """Return the lot number and expiry date that an event states for all of its goods.

    A field outside GS1's namespaces is used only if it is in ILMD and no GS1 field has the same meaning.
    """
    ilmd = reader.nested_reader("ilmd")
    containers = [("", reader.event), *([("ilmd.", ilmd.event)] if ilmd else [])]
    fields = []
    for field_names in (LOT_NAMES, EXPIRY_NAMES):
        matching_fields = [
            (path, name, container)
            for path, container in containers
            for name in container
            if _local_name(name) in field_names
        ]
        preferred_fields = [match for match in matching_fields if _GS1_NAMESPACE.match(match[1])] or [
            match for match in matching_fields if match[0]
        ]
        fields += [
            (path + _local_name(name), strict.use(container[name]))
            for path, name, container in preferred_fields
        ]
    return _parse_fields(fields, reader.fault)


def of_goods(
    reader: EventReader,
    keys: Iterable[Key],
    uris: Iterable[Any],
    event_label: LotAndExpiry,
    master_labels: MasterData,
) -> tuple[Label, ...]:
    """Return the lot number and expiry date of each pack, lot or product for which master data or a GS1 Digital Link
    adds one to what the event states.
    """
    link_labels = dict(_labels_in_links(reader, uris))
    if not link_labels and not master_labels:
        return ()
    labels = []
    for key in keys:
        if isinstance(key, Pack | Lot | Product):
            default_label = event_label._replace(lot=key.lot) if isinstance(key, Lot) else event_label
            stated_labels = [
                default_label,
                link_labels.get(key, LotAndExpiry()),
                master_labels.get(key, LotAndExpiry()),
            ]
            stated_labels += [
                master_labels.get(Lot(key.gtin, stated_label.lot), LotAndExpiry())
                for stated_label in stated_labels
                if stated_label.lot
            ]
            merged_label = _merge_statements(
                stated_labels,
                lambda name, text: reader.fault(name, f"{key}: {text}"),  # noqa: B023
            )
            if merged_label != default_label:
                labels.append(Label(key, *merged_label))
    return tuple(labels)


def _labels_in_links(reader: EventReader, uris: Iterable[Any]) -> Iterable[tuple[Key, LotAndExpiry]]:
    for uri in uris:
        if (
            isinstance(uri, str)
            and ("/10/" in uri or "?" in uri)
            and isinstance(key_at(uri), Pack | Lot | Product)
        ):
            try:
                scan = scanned(uri)
            except Refused as refusal:
                reader.fault("epcList", f"{quote_value(uri)}: {refusal.detail}")
            else:
                yield scan.key, LotAndExpiry(scan.lot, scan.expiry)


def _parse_fields(fields: Iterable[tuple[str, Any]], report_fault: FaultReporter) -> LotAndExpiry:
    stated_labels = []
    for name, value in fields:
        for field_value in value if isinstance(value, list) else [value]:
            text = field_value.get("@value") if isinstance(field_value, dict) else field_value
            if not isinstance(text, str):
                report_fault(name, f"{quote_value(field_value)} is not a text")
            elif text.strip():
                stated_labels.append(_parse_field(name, text.strip(), report_fault))
    return _merge_statements(stated_labels, report_fault)


def _parse_field(name: str, text: str, report_fault: FaultReporter) -> LotAndExpiry:
    try:
        if name.rpartition(".")[2] in LOT_NAMES:
            return LotAndExpiry(lot=checked_text(text, LOT_CHARS_MAX, "lot number"))
        return LotAndExpiry(last_day=_parse_day(text))
    except Refused as refusal:
        report_fault(name, refusal.detail)
    except ValueError:
        report_fault(name, f"{quote_value(text)} is not a date such as 2028-02-29")
    return LotAndExpiry()


def _merge_statements(stated_labels: list[LotAndExpiry], report_fault: FaultReporter) -> LotAndExpiry:
    lot_numbers = sorted({label.lot for label in stated_labels if label.lot})
    expiry_dates = sorted({label.last_day for label in stated_labels if label.last_day})
    if len(lot_numbers) > 1:
        report_fault(
            "lotNumber",
            f"the document states both {quote_value(lot_numbers[0])} and {quote_value(lot_numbers[1])}",
        )
    if len(expiry_dates) > 1:
        report_fault(
            "itemExpirationDate", f"the document states both {expiry_dates[0]} and {expiry_dates[1]}"
        )
    return LotAndExpiry(lot_numbers[0] if lot_numbers else "", expiry_dates[0] if expiry_dates else None)


def _parse_day(text: str) -> date:
    """Parse a date, in which day 00 is the last of the month, as in a barcode. Raises ValueError."""
    date_match = _DAY.fullmatch(text)
    if date_match is None:
        raise ValueError(text)
    year, month, day = int(date_match[1]), int(date_match[3]), int(date_match[4])
    return date(year, month, day or monthrange(year, month)[1])


def _local_name(name: str) -> str:
    return re.split("[}#/:]", name)[-1]
