"""Turn typed or scanned codes into the same events that EPCIS documents produce."""

from __future__ import annotations

import hashlib
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from datetime import date
from decimal import Decimal
from typing import Any, Final, NamedTuple

from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats import codes
from consilium.applications.supply.model import gs1_keys, serial_lookup
from consilium.applications.supply.model.events import Amount, Event, Label
from consilium.applications.supply.workflows.event_inputs import ReportedEvent
from consilium.client import Session
from consilium.ledger.api import Refused

OWN_USE: Final = gs1_keys.INTERNAL_PREFIX
"""The GS1 prefix for internal numbers. These GLNs never leave the database."""


class ScannedGoods(NamedTuple):
    """The goods that a user identified: individual packs and cases, and quantities of lots or products."""

    items: tuple[gs1_keys.Key, ...]
    amounts: tuple[Amount, ...]
    labels: tuple[Label, ...] = ()
    """The lot number and expiry date in each code."""
    first_over: date | None = None
    """The earliest expiry date in the codes."""

    def __bool__(self) -> bool:
        return bool(self.items or self.amounts)


def parse_codes(texts: Sequence[str], count: int | Decimal | None = None, unit: str = "") -> ScannedGoods:
    """Parse codes into distinct goods. `count`, in `unit` if the goods are measured, applies to each lot or product.

    Raises Refused `cli.bad_value`, `supply.*`.
    """
    scans = [codes.scanned(text) for text in texts]
    items = [scan.key for scan in scans if not isinstance(scan.key, gs1_keys.Lot | gs1_keys.Product)]
    class_keys = [scan.key for scan in scans if isinstance(scan.key, gs1_keys.Lot | gs1_keys.Product)]
    if class_keys and count is None:
        raise Refused(
            "cli.bad_value", f"{class_keys[0]} is not a single pack: give --count, or scan each pack"
        )
    if count is not None and not class_keys:
        raise Refused(
            "cli.bad_value",
            "--count is for packs without serial numbers, but these codes identify individual items",
        )
    return ScannedGoods(
        tuple(dict.fromkeys(items)),
        tuple(Amount(class_key, count, unit) for class_key in dict.fromkeys(class_keys)),
        tuple(Label(scan.key, scan.lot, scan.expiry) for scan in scans),
        min((scan.expiry for scan in scans if scan.expiry is not None), default=None),
    )


def parse_single_packs(texts: Sequence[str]) -> ScannedGoods:
    """Parse codes that each identify one pack. A code without a serial number counts once for each time it is given.

    Raises Refused `supply.*`.
    """
    keys = [codes.scanned(text).key for text in texts]
    counts = Counter(key for key in keys if isinstance(key, gs1_keys.Lot | gs1_keys.Product))
    goods = parse_codes(texts, 1 if counts else None)
    return goods._replace(amounts=tuple(Amount(key, count, "") for key, count in counts.items()))


async def correct_case(
    session: Session, inventory_db: InventoryDatabase, items: Iterable[gs1_keys.Key]
) -> tuple[gs1_keys.Key, ...]:
    """Convert a serial number to upper case if only that form matches a known pack, as `verify` does."""
    corrected_keys = []
    for key in items:
        upper_case_key = gs1_keys.in_capitals(key)
        if (
            isinstance(key, gs1_keys.Pack)
            and isinstance(upper_case_key, gs1_keys.Pack)
            and upper_case_key != key
        ):
            for variant in (key, upper_case_key):
                if await inventory_db.pack(variant) or await serial_lookup.find(session, variant):
                    key = variant
                    break
        corrected_keys.append(key)
    return tuple(corrected_keys)


def manual_event[E: Event](
    event_type: Callable[..., E], goods: ScannedGoods, time_ms: int, **event_fields: Any
) -> ReportedEvent:
    """Build an event of the given type for these goods, with a new random id.

    A `lot` or `last_day` among the further fields takes precedence over the codes.
    """
    event_id, lot, last_day = uuid.uuid4().urn, event_fields.get("lot"), event_fields.get("last_day")
    event_fields["labels"] = tuple(
        Label(
            label.of,
            label.of.lot if isinstance(label.of, gs1_keys.Lot) else lot or label.lot,
            last_day or label.last_day,
        )
        for label in goods.labels
    )
    event = event_type(
        number=0,
        id=event_id,
        hash=event_id,
        time_ms=time_ms,
        items=goods.items,
        amounts=goods.amounts,
        **event_fields,
    )
    return ReportedEvent(event, hashlib.sha256(event_id.encode()).digest())


async def gln_of(inventory_db: InventoryDatabase, institution: bytes) -> str:
    """Return an institution's GLN from the database, assigning an internal one if it has none."""
    if (stored_gln := await inventory_db.gln_of(institution)) is not None:
        return stored_gln
    digits = f"{OWN_USE}{int.from_bytes(institution, 'big') % 10**10:010}"
    gln = digits + gs1_keys.check_digit(digits)
    await inventory_db.introduce(gln, institution)
    return gln
