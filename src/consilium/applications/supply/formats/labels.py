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
from consilium.applications.supply.formats.problems import Faults, said
from consilium.applications.supply.model.events import Label
from consilium.applications.supply.model.gs1_keys import LOT_CHARS_MAX, Key, Lot, Pack, Product, written
from consilium.formats import strict
from consilium.ledger.api import Refused

LOT_NAMES: Final = frozenset({"lotNumber", "hasBatchLotNumber", "batchLotNumber", "batchNumber"})
EXPIRY_NAMES: Final = frozenset({"itemExpirationDate", "expirationDate", "expiryDate"})

_NAMES: Final = LOT_NAMES | EXPIRY_NAMES
_GS1_NAMESPACE: Final = re.compile(r"\{(?:urn:epcglobal:|https?://(?:[a-z]+\.)*gs1(?:us)?\.org/)")
_DAY: Final = re.compile(r"([0-9]{4})(-?)([0-9]{2})\2([0-9]{2})(?:T.*|Z|[+-][0-9]{2}:[0-9]{2})?")

Report = Callable[[str, str], None]
"""Records a fault, given the field's name and a description."""


class Stated(NamedTuple):
    """A lot number and an expiry date. Each is empty if it is not stated."""

    lot: str = ""
    last_day: date | None = None


MasterData = Mapping[Key, Stated]


def master_data(attributes: Iterable[Attribute], faults: Faults) -> MasterData:
    """Return what a document's master data states about packs and lots, and report the other attributes."""
    fields: dict[Key, list[tuple[str, Any]]] = defaultdict(list)
    for one in attributes:
        name = _local(one.name)
        if name in _NAMES and isinstance(key := key_at(one.subject), Pack | Lot):
            fields[key].append((name, one.value))
        elif not product_names.is_read(one):
            strict.skipped(f"master data {name}")
    return {
        key: _stated(some, lambda name, text: faults.add(f"master data of {key}, {name}", text))  # noqa: B023
        for key, some in fields.items()
    }


def of_event(reader: EventReader) -> Stated:
    """Return the lot number and expiry date that an event states for all of its goods.

    A field outside of GS1's namespaces counts only in ILMD, and only if no GS1 field has the same meaning.
    """
    ilmd = reader.inner("ilmd")
    places = [("", reader.event), *([("ilmd.", ilmd.event)] if ilmd else [])]
    fields = []
    for names in (LOT_NAMES, EXPIRY_NAMES):
        found = [(path, name, data) for path, data in places for name in data if _local(name) in names]
        chosen = [one for one in found if _GS1_NAMESPACE.match(one[1])] or [one for one in found if one[0]]
        fields += [(path + _local(name), strict.use(data[name])) for path, name, data in chosen]
    return _stated(fields, reader.fault)


def of_goods(
    reader: EventReader, keys: Iterable[Key], uris: Iterable[Any], shared: Stated, known: MasterData
) -> tuple[Label, ...]:
    """Return the labels that master data or the `uris` add to what the event states for all of its goods."""
    linked = dict(_in_links(reader, uris))
    if not linked and not known:
        return ()
    labels = []
    for key in keys:
        if isinstance(key, Pack | Lot | Product):
            default = shared._replace(lot=key.lot) if isinstance(key, Lot) else shared
            stated = [default, linked.get(key, Stated()), known.get(key, Stated())]
            stated += [known.get(Lot(key.gtin, one.lot), Stated()) for one in stated if one.lot]
            found = _agreed(stated, lambda name, text: reader.fault(name, f"{key}: {text}"))  # noqa: B023
            if found != default:
                labels.append(Label(key, *found))
    return tuple(labels)


def _in_links(reader: EventReader, uris: Iterable[Any]) -> Iterable[tuple[Key, Stated]]:
    for uri in uris:
        if (
            isinstance(uri, str)
            and ("/10/" in uri or "?" in uri)
            and isinstance(key_at(uri), Pack | Lot | Product)
        ):
            try:
                scan = scanned(uri)
            except Refused as refusal:
                reader.fault("epcList", f"{said(uri)}: {refusal.detail}")
            else:
                yield scan.key, Stated(scan.lot, scan.expiry)


def _stated(fields: Iterable[tuple[str, Any]], report: Report) -> Stated:
    found = []
    for name, value in fields:
        for one in value if isinstance(value, list) else [value]:
            text = one.get("@value") if isinstance(one, dict) else one
            if not isinstance(text, str):
                report(name, f"{said(one)} is not a text")
            elif text.strip():
                found.append(_field(name, text.strip(), report))
    return _agreed(found, report)


def _field(name: str, text: str, report: Report) -> Stated:
    try:
        if name.rpartition(".")[2] in LOT_NAMES:
            return Stated(lot=written(text, LOT_CHARS_MAX, "lot number"))
        return Stated(last_day=_day(text))
    except Refused as refusal:
        report(name, refusal.detail)
    except ValueError:
        report(name, f"{said(text)} is not a date such as 2028-02-29")
    return Stated()


def _agreed(stated: list[Stated], report: Report) -> Stated:
    lots = sorted({one.lot for one in stated if one.lot})
    days = sorted({one.last_day for one in stated if one.last_day})
    if len(lots) > 1:
        report("lotNumber", f"the document states both {said(lots[0])} and {said(lots[1])}")
    if len(days) > 1:
        report("itemExpirationDate", f"the document states both {days[0]} and {days[1]}")
    return Stated(lots[0] if lots else "", days[0] if days else None)


def _day(text: str) -> date:
    """Parse a date, in which day 00 is the last of the month, as in a barcode. Raises ValueError."""
    parts = _DAY.fullmatch(text)
    if parts is None:
        raise ValueError(text)
    year, month, day = int(parts[1]), int(parts[3]), int(parts[4])
    return date(year, month, day or monthrange(year, month)[1])


def _local(name: str) -> str:
    return re.split("[}#/:]", name)[-1]
