"""Turn typed or scanned codes into the same events that EPCIS documents produce."""

from __future__ import annotations

import hashlib
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from datetime import date
from decimal import Decimal
from typing import Any, Final, NamedTuple, TypeVar

from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats import codes
from consilium.applications.supply.model import gs1_keys, serial_lookup
from consilium.applications.supply.model.events import Amount, Event, Label
from consilium.applications.supply.workflows.event_rules import ReportedEvent
from consilium.client import Session
from consilium.ledger.api import Refused

OWN_USE: Final = gs1_keys.INTERNAL_PREFIX
"""The GS1 prefix for internal numbers. These GLNs never leave the database."""

_E = TypeVar("_E", bound=Event)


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


def named(texts: Sequence[str], count: int | Decimal | None = None, unit: str = "") -> ScannedGoods:
    """Parse codes into distinct goods. `count`, in `unit` if the goods are measured, applies to each lot or product.

    Raises Refused `cli.bad_value`, `supply.*`.
    """
    scans = [codes.scanned(one) for one in texts]
    items = [one.key for one in scans if not isinstance(one.key, gs1_keys.Lot | gs1_keys.Product)]
    kinds = [one.key for one in scans if isinstance(one.key, gs1_keys.Lot | gs1_keys.Product)]
    if kinds and count is None:
        raise Refused("cli.bad_value", f"{kinds[0]} is not a single pack: give --count, or scan each pack")
    if count is not None and not kinds:
        raise Refused(
            "cli.bad_value",
            "--count is for packs without serial numbers, but these codes identify individual items",
        )
    return ScannedGoods(
        tuple(dict.fromkeys(items)),
        tuple(Amount(one, count, unit) for one in dict.fromkeys(kinds)),
        tuple(Label(one.key, one.lot, one.expiry) for one in scans),
        min((one.expiry for one in scans if one.expiry is not None), default=None),
    )


def one_for_each_scan(texts: Sequence[str]) -> ScannedGoods:
    """Parse codes of which each stands for one pack. A code without a serial number counts as often as it is given.

    Raises Refused `supply.*`.
    """
    keys = [codes.scanned(one).key for one in texts]
    counts = Counter(key for key in keys if isinstance(key, gs1_keys.Lot | gs1_keys.Product))
    goods = named(texts, 1 if counts else None)
    return goods._replace(amounts=tuple(Amount(key, count, "") for key, count in counts.items()))


async def as_listed(
    session: Session, book: InventoryDatabase, items: Iterable[gs1_keys.Key]
) -> tuple[gs1_keys.Key, ...]:
    """Convert a serial number to upper case if only that form matches a known pack, as `verify` does."""
    found = []
    for item in items:
        capitals = gs1_keys.in_capitals(item)
        if isinstance(item, gs1_keys.Pack) and isinstance(capitals, gs1_keys.Pack) and capitals != item:
            for one in (item, capitals):
                if await book.pack(one) or await serial_lookup.find(session, one):
                    item = one
                    break
        found.append(item)
    return tuple(found)


def manual_event(kind: Callable[..., _E], goods: ScannedGoods, time_ms: int, **more: Any) -> ReportedEvent:
    """Build an event of the given kind for these goods, with a new random id.

    A `lot` or `last_day` among the further fields takes precedence over the codes.
    """
    name, lot, last_day = uuid.uuid4().urn, more.get("lot"), more.get("last_day")
    more["labels"] = tuple(
        Label(
            one.of,
            one.of.lot if isinstance(one.of, gs1_keys.Lot) else lot or one.lot,
            last_day or one.last_day,
        )
        for one in goods.labels
    )
    event = kind(
        number=0, id=name, hash=name, time_ms=time_ms, items=goods.items, amounts=goods.amounts, **more
    )
    return ReportedEvent(event, hashlib.sha256(name.encode()).digest())


async def gln_of(book: InventoryDatabase, who: bytes) -> str:
    """Return an institution's GLN from the database, assigning an internal one if it has none."""
    if (found := await book.gln_of(who)) is not None:
        return found
    digits = f"{OWN_USE}{int.from_bytes(who, 'big') % 10**10:010}"
    gln = digits + gs1_keys.check_digit(digits)
    await book.introduce(gln, who)
    return gln
