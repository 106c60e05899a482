"""Text and JSON output of the supply commands. The verdict that a dispenser needs comes first, then the details."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from rich.console import Group, RenderableType

from consilium.appkit import Answer, ExitStatus, plural, qr, sheet, table
from consilium.applications.supply import contract
from consilium.applications.supply.contract.packs import Party
from consilium.applications.supply.database.records import Lot, State
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import ErrorDeclaration, SupplierShipment
from consilium.applications.supply.model.expiry import doubtful_day
from consilium.applications.supply.model.measures import Step, described
from consilium.applications.supply.model.pack_receipts import PackReceipt
from consilium.applications.supply.workflows import typed_events
from consilium.applications.supply.workflows.capture import Outcome
from consilium.applications.supply.workflows.inventory import IncomingShipment, RecalledStock, Row
from consilium.applications.supply.workflows.recalls import Holder, RecallProgress
from consilium.applications.supply.workflows.verify import Verdict
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

SHELF: Final[tuple[State, ...]] = ("held", "aside", "suspect")
PICTURES_MAX: Final = 3
"""The maximum number of pack receipts that are shown as QR codes. More would not fit on a screen."""
_STATES: Final = {
    "destroyed": "destroyed by",
    "held": "with",
    "loose": "in circulation, tracked by quantity",
    "sent": "in transit in shipment",
    "sold": "sold by",
    "stolen": "reported stolen by",
    "suspect": "quarantined by",
    "used": "used up by",
    "void": "declared never made by",
}


def sentence(found: Verdict) -> str:
    """Return the verification verdict as a sentence for the person who holds the pack."""
    if found.against is None and found.known is not None and found.last_day is None:
        return f"{_verdict(found)} No expiry date is recorded, so check the date on the pack."
    return _verdict(found)


def _verdict(found: Verdict) -> str:
    if found.against is None:
        if found.place is None:
            state = "not recalled" if found.last_day is None else "neither recalled nor expired"
            return (
                f"Yes: its lot is {state}. Without a serial number, it cannot be distinguished from a copy."
            )
        if found.known is not None and found.known.outside:
            return (
                "Yes: it has not been sold in this network before. Its manufacturer is not a member, so its "
                "authenticity cannot be checked."
            )
        where = (
            ""
            if found.source == "book"
            else " It is in the manufacturer's list, but not in your own database."
        )
        return f"Yes: it is genuine, and was not sold before.{where}"
    entry = found.against.entry
    return f"No. {entry.cause} {entry.remedy}"


def unreadable(code: str, refusal: Refused) -> Answer:
    """Format the result for an unreadable code in a series of scans."""
    says = f"This code cannot be read: {refusal.words.rstrip('.')}. {refusal.entry.remedy}"
    told = {"code": code, "may_be_handed_out": False, "because": refusal.code, "says": says}
    return Answer(told, says, ExitStatus.REFUSED)


def value(code: str, found: Verdict) -> dict[str, Any]:
    """Return a verification verdict as JSON fields."""
    against, party, known = found.against, found.party, found.known
    return {
        "code": code,
        "pack": str(found.key),
        "may_be_handed_out": against is None,
        "because": None if against is None else against.code,
        "says": sentence(found),
        "known_from": found.source,
        "lot": found.number or None,
        "lot_id": found.lot.hex() or None,
        "last_day": None if found.last_day is None else found.last_day.isoformat(),
        "maker": None if known is None else known.maker.hex(),
        "from": None if found.sender is None else found.sender.hex(),
        "state": None if party is None else party.state,
        "with": None if party is None or party.state in ("loose", "sent") else party.who.hex(),
        "sold_on": _sold_on(party),
    }


def shown(found: Verdict, reader: bytes = b"") -> RenderableType:
    """Format a verdict with its supporting details. `reader` is the institution that asked."""
    rows: list[tuple[str, object]] = [("pack", _printed(found.key))]
    if found.number:
        rows.append(("lot", found.number))
    if found.last_day is not None:
        rows.append(("expiry", found.last_day))
    elif found.known and not found.known.outside and (doubtful := doubtful_day(found.known.until_ms)):
        rows.append(("expiry", f"unknown; {doubtful} is probably the placeholder of an earlier release"))
    if found.known is not None:
        made = "brought in by" if found.known.outside else "made by"
        rows.append((made, found.known.maker.hex()))
    if found.sender is not None:
        rows.append(("came from", found.sender.hex()))
    if found.party is not None:
        party = found.party
        who = "" if party.state == "loose" else f" {party.who.hex()}"
        if reader == party.who:
            who = " you"
        day = _sold_on(party)
        rows.append(("now", f"{_STATES[party.state]}{who}{f', last on {day}' if day else ''}"))
    if found.against is not None and " " in found.against.detail:  # an id alone is above
        rows.append(("detail", found.against.detail))
    return sheet(sentence(found), rows)


def sold(goods: typed_events.ScannedGoods, notes: Sequence[PackReceipt]) -> Answer:
    """Format a sale with the pack receipts for the recipient."""
    parts: list[RenderableType] = [
        f"Sold: {called(goods)}. Give the recipient this receipt, to check for recalls:"
    ]
    for one in notes:
        parts += [qr.shown(str(one)), str(one)] if len(notes) <= PICTURES_MAX else [str(one)]
    return Answer({**goods_value(goods), "notes": [str(one) for one in notes]}, Group(*parts))


def called(goods: typed_events.ScannedGoods) -> str:
    """Describe goods as a number of packs and cases."""
    cases = sum(not isinstance(one, gs1_keys.Pack) for one in goods.items)
    packs = len(goods.items) - cases + sum(int(one.count or 0) for one in goods.amounts if not one.unit)
    counted = [plural(n, thing) for n, thing in ((packs, "pack"), (cases, "case")) if n]
    return " and ".join(
        [*counted, *(described(one.count or 0, one.unit) for one in goods.amounts if one.unit)]
    )


def goods_value(goods: typed_events.ScannedGoods) -> dict[str, Any]:
    """Return goods as JSON fields."""
    return {
        "items": [str(one) for one in goods.items],
        "amounts": [
            {"of": str(one.of), "count": None, "quantity": f"{one.count:f}", "unit": one.unit}
            if one.unit
            else {"of": str(one.of), "count": one.count}
            for one in goods.amounts
        ],
    }


def quantity_value(step: Step, count: int) -> int | str:
    """Return the ledger's count for JSON: a number of packs, or a measured quantity as an exact decimal string."""
    return f"{step.quantity(count):f}" if step.unit else count


def day_of(time_ms: int) -> str:
    """Return the UTC date of a timestamp in ISO 8601 format."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()


def _sold_on(party: Party | None) -> str | None:
    return day_of(party.day * DAY_MS) if party is not None and party.day else None


def _printed(key: gs1_keys.Key) -> str:
    return f"(01){key.gtin}(21){key.serial}" if isinstance(key, gs1_keys.Pack) else str(key)


def mine(own: Sequence[PackReceipt], found: Sequence[tuple[PackReceipt, contract.Recalled]]) -> Answer:
    """Format the result of a patient's recall check."""
    value = [
        {
            "pack": one.code,
            "handed_out": one.day.isoformat(),
            "recalled_on": day_of(recalled.since_ms),
            "reach": recalled.reach,
            "notice": None if recalled.notice is None else recalled.notice.hex(),
        }
        for one, recalled in found
    ]
    if not found:
        return Answer(
            {"packs": len(own), "recalled": []}, f"Not recalled: {plural(len(own), 'pack')} of yours"
        )
    rows = [
        (
            one.code,
            one.day,
            day_of(recalled.since_ms),
            "bring it back" if recalled.reach == "patients" else "keep it; ask your pharmacy",
            "" if recalled.notice is None else f"/documents/{recalled.notice.hex()}",
        )
        for one, recalled in found
    ]
    columns = ("pack", "you got it on", "recalled on", "what to do", "why")
    told = f"Recalled: {len(found)} of {plural(len(own), 'pack')} of yours"
    return Answer({"packs": len(own), "recalled": value}, table(told, columns, rows))


def stock(found: Sequence[Row]) -> Answer:
    """Format the stock of each lot in the database."""
    value = [
        {
            "lot_id": one.lot.id.hex(),
            **_lot(one.lot),
            **{state: quantity_value(one.lot.step, n) for state, n in one.packs.items()},
        }
        for one in found
    ]
    named: tuple[State, ...] = ("held", "coming", "sent", "sold")
    rows = [
        (
            one.lot.gtin,
            one.lot.lot,
            last_day(one.lot) or "not stated",
            *(one.lot.step.text(one.packs[state]) if state in one.packs else "" for state in named),
            ", ".join(
                f"{one.lot.step.text(n)} {state}" for state, n in one.packs.items() if state not in named
            ),
        )
        for one in found
    ]
    columns = ("product", "lot", "expiry", "here", "coming", "sent", "sold", "else")
    return Answer(value, table(plural(len(found), "lot"), columns, rows))


def incoming(found: Sequence[IncomingShipment]) -> Answer:
    """Format the incoming shipments."""
    value = [
        {
            "shipment": one.id.hex(),
            "from": one.sender.hex() or None,
            **({} if one.supplier is None else {"from_outside": True, "supplier": one.supplier or None}),
            "is_return": one.is_return,
            "packs": one.packs,
            **goods_value(one.goods),
        }
        for one in found
    ]
    rows = [
        (
            one.sender.hex() or f"{one.supplier or 'a supplier'} (outside the network)",
            called(one.goods) or "its packing list cannot be read",
            one.packs,
            "yes" if one.is_return else "",
        )
        for one in found
    ]
    columns = ("from", "contents", "total packs", "returned")
    return Answer(value, table(f"{plural(len(found), 'shipment')} incoming", columns, rows))


def captured(found: Mapping[Path, Sequence[Outcome]]) -> Answer:
    """Format the outcomes of captured events. The exit status is non-zero if any was rejected."""
    value = [
        {
            "file": str(path),
            "event": one.event.number,
            "kind": _kind(one),
            "recorded": one.refusal is None,
            "is_known": one.is_known,
            **({} if one.refusal is None else {"because": one.refusal.code, "detail": one.refusal.words}),
        }
        for path, outcomes in found.items()
        for one in outcomes
    ]
    bad = [
        (path, one.event.number, _kind(one), f"{one.refusal.code}: {one.refusal.words}")
        for path, outcomes in found.items()
        for one in outcomes
        if one.refusal is not None
    ]
    known = sum(one.is_known for outcomes in found.values() for one in outcomes)
    told = f"{plural(len(value) - len(bad), 'event')} recorded" + (
        f", {known} of them already known" if known else ""
    )
    events = [
        one.event for outcomes in found.values() for one in outcomes if not (one.refusal or one.is_known)
    ]
    if shipments := sum(isinstance(one, SupplierShipment) for one in events):
        told += f"; {plural(shipments, 'shipment')} from outside the network in transit to you"
    if not bad:
        return Answer(value, told)
    shown = table(f"{told}; {len(bad)} refused", ("file", "event", "kind", "why"), bad)
    return Answer(value, shown, ExitStatus.REFUSED)


def _kind(one: Outcome) -> str:
    event = one.event
    return (
        f"wrong {type(event.event).__name__}" if isinstance(event, ErrorDeclaration) else type(event).__name__
    )


def recalls(found: Sequence[RecalledStock]) -> Answer:
    """Format the recalled lots that this institution holds or has sold."""
    value = [
        {
            "lot_id": one.row.lot.id.hex(),
            **_lot(one.row.lot),
            "recalled_on": day_of(one.recalled.since_ms),
            "reach": one.recalled.reach,
            "here": quantity_value(one.row.lot.step, aside_of(one.row)),
            "sold": quantity_value(one.row.lot.step, one.row.packs.get("sold", 0)),
        }
        for one in found
    ]
    rows = [
        (
            one.row.lot.gtin,
            one.row.lot.lot,
            day_of(one.recalled.since_ms),
            one.row.lot.step.text(aside_of(one.row)),
            one.row.lot.step.text(one.row.packs.get("sold", 0)),
            one.recalled.reach,
        )
        for one in found
    ]
    columns = ("product", "lot", "recalled on", "take off the shelf", "sold here", "reaches")
    return Answer(
        value, table(f"Recalled lots in stock or sold here: {plural(len(found), 'lot')}", columns, rows)
    )


def standing(found: Sequence[RecallProgress], steps: Mapping[bytes, Step]) -> Answer:
    """Format the progress of recalls: each holder's packs and response. `steps` has the lots' units, if known."""
    value = [
        {
            "lot_id": one.lot.hex(),
            "recalled_on": None if one.known.recalled is None else day_of(one.known.recalled.since_ms),
            "silent": len(one.silent),
            **({"unit": step.unit} if step.unit else {}),
            "holders": [
                {
                    "who": holder.who.hex(),
                    "here": quantity_value(step, holder.here),
                    "sold": quantity_value(step, holder.sold),
                    "answered": holder.answered is not None,
                    "aside": None if holder.answered is None else quantity_value(step, holder.answered.aside),
                    "heard": None if holder.answered is None else quantity_value(step, holder.answered.heard),
                }
                for holder in one.holders
            ],
        }
        for one in found
        for step in [steps.get(one.lot, Step())]
    ]
    rows = [
        (
            holder.who.hex(),
            step.text(holder.here),
            step.text(holder.sold),
            "" if holder.answered is None else step.text(holder.answered.aside),
            "" if holder.answered is None else step.text(holder.answered.heard),
            _answered(one, holder),
        )
        for one in found
        for step in [steps.get(one.lot, Step())]
        for holder in one.holders
    ]
    silent = sum(len(one.silent) for one in found)
    columns = ("who", "has", "sold", "set aside", "accounted for", "answered")
    told = f"{silent} of {len(rows)} have not answered" if silent else "No responses are outstanding"
    return Answer(value, table(told, columns, rows))


def _answered(recall: RecallProgress, holder: Holder) -> str:
    if holder.answered is not None:
        return day_of(holder.answered.at_ms)
    return "not yet" if holder in recall.silent else ""


def answered(said: Sequence[tuple[Lot, int, int]]) -> Answer:
    """Format this institution's responses to recalls."""
    value = [
        {
            "lot_id": lot.id.hex(),
            **_lot(lot),
            "aside": quantity_value(lot.step, aside),
            "heard": quantity_value(lot.step, heard),
        }
        for lot, aside, heard in said
    ]
    if not said:
        return Answer(value, "This institution has never held a recalled lot.")
    lines = [
        f"lot {lot.lot} of {lot.gtin}: {lot.step.text(aside)} set aside, {lot.step.text(heard)} accounted for"
        for lot, aside, heard in said
    ]
    return Answer(value, "\n".join(lines))


def aside_of(row: Row) -> int:
    """Return the number of a recalled lot's packs that must be taken off the shelf."""
    return sum(row.packs.get(state, 0) for state in SHELF)


def last_day(lot: Lot) -> str | None:
    """Return a lot's expiry date, or None if none was stated."""
    return None if lot.last_day is None else lot.last_day.isoformat()


def _lot(lot: Lot) -> dict[str, Any]:
    return {"gtin": lot.gtin, "lot": lot.lot, "last_day": last_day(lot)} | (
        {"unit": lot.unit} if lot.unit else {}
    )
