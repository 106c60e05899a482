"""What is known after the last event of a case: whose each pack is, by the ledger; what it lies in, by its holder's
book; and the sums."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from html import unescape
from typing import Any, Final, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.contract import packs
from consilium.applications.supply.database import stock
from consilium.applications.supply.database.records import Pack
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.tests.replay_parties import Numbers, Parties
from consilium.client.certified_state import CertifiedState
from consilium.ledger.errors import Refused
from consilium.testkit.cases import Case

STATES: Final[Mapping[str, frozenset[str]]] = {
    "destroyed": frozenset(("destroyed", "taken-out")),
    "held": frozenset(("active",)),
    "sent": frozenset(("in_transit",)),
    "sold": frozenset(("dispensed", "sold")),
    "stolen": frozenset(("stolen",)),
    "suspect": frozenset(("blocked", "held", "suspect")),
    "used": frozenset(("consumed", "decommissioned", "taken-out")),
    "void": frozenset(("void", "never made")),
}
"""The ledger's states in the words of the files."""
_CODE: Final = re.compile(r"urn:epc:(?:class|id):[^\s\"<]+|https?://[^\s\"<]+")


class Known(NamedTuple):
    """A pack: who answers for it, and where it is. `to` is who it travels to."""

    pack: Pack
    holder: str | None
    state: str
    to: str | None


class Found:
    """What the network and its books know."""

    def __init__(self, parties: Parties, numbers: Numbers) -> None:
        self._parties = parties
        self._numbers = numbers
        self._state = CertifiedState(next(iter(parties.recorders.values())).session.rpc)
        self._names: Mapping[str, frozenset[str]] = {}

    async def of(self, case: Case, texts: Iterable[str], named: Sequence[gs1_keys.Key]) -> dict[str, Any]:
        """The facts of a case; `named` are the packs and cases of its events."""
        rows = await self._rows([one for one in named if isinstance(one, gs1_keys.Pack)])
        known = {key: await self._known(row) for key, row in rows.items()}
        written = _written(case, texts, self._numbers)
        self._names = {str(key): spellings for key, spellings in written.items()}
        items: dict[str, Any] = {}
        for key, spellings in written.items():
            if isinstance(key, gs1_keys.Pack) and key in known:
                fact = await self._item(known[key])
            elif isinstance(key, gs1_keys.Case):
                fact = await self._case(key)
            else:
                continue
            items |= dict.fromkeys(spellings, fact)
        amounts = await self._amounts({one for one in named if isinstance(one, gs1_keys.Lot)}, written)
        return {"items": items, "quantities": amounts, **await self._sums(list(known.values()))}

    async def _rows(self, named: Iterable[gs1_keys.Pack]) -> dict[gs1_keys.Pack, Pack]:
        """Packs as some book has them: all agree on which number of which lot they are."""
        rows: dict[gs1_keys.Pack, Pack] = {}
        wanted = list(named)
        for one in self._parties.recorders.values():
            found = await one.inventory_db.ask(lambda file: file.packs.where())
            by_key = {gs1_keys.Pack(row.gtin, row.serial): row for row in found}
            for key in wanted:
                if key in by_key and (key not in rows or by_key[key].state == "held"):
                    rows[key] = by_key[key]
        return rows

    async def _known(self, pack: Pack) -> Known:
        party = await self._state.judge(lambda state: packs.party_of(state, pack.lot, pack.place))
        if party is None:
            return Known(pack, None, "unknown", None)
        if party.state == "loose":  # somebody has it, among others that are counted
            return Known(pack, None, "loose", None)
        if party.state != "sent":
            return Known(pack, self._parties.name(party.who), party.state, None)
        shipment = await self._state.judge(lambda state: contract.SHIPMENTS.get(state, party.who))
        if shipment is None:
            return Known(pack, None, "sent", None)
        return Known(pack, self._parties.name(shipment.sender), "sent", self._parties.name(shipment.to))

    async def _item(self, known: Known) -> dict[str, Any]:
        fact: dict[str, Any] = {"holder": known.holder, "state": STATES.get(known.state, known.state)}
        if known.to is not None:
            fact["to"] = known.to
        if known.holder is not None:
            book = self._parties.recorders[known.holder].inventory_db
            here = await book.pack(gs1_keys.Pack(known.pack.gtin, known.pack.serial))
            lot = await book.lot(known.pack.lot)
            fact["inside"] = self._names.get(here.inside if here else "")
            is_outside = await self._is_outside(known.pack.lot)
            fact["origin"] = "outside" if is_outside else "inside"
            fact["lot"] = lot.lot if lot else None
        return fact

    async def _is_outside(self, lot: bytes) -> bool:
        known = await self._state.judge(lambda state: contract.LOTS.get(state, lot))
        return known is not None and known.outside

    async def _case(self, key: gs1_keys.Case) -> dict[str, Any]:
        """Cases are in no ledger: whoever has one knows it."""
        name = str(key)
        found: dict[str, str] = {}
        inside = ""
        for party, recorder in self._parties.recorders.items():
            state = await recorder.inventory_db.ask(lambda file: stock.case_state(file, name))
            if state is not None:
                found[state] = party
            if state == "held":
                inside = await recorder.inventory_db.ask(lambda file: stock.inside_of(file, name))
        at = next((one for one in ("held", "sent", *found) if one in found), "unknown")
        fact = {
            "holder": found.get(at),
            "state": STATES.get(at, at),
            "inside": self._names.get(inside),
        }
        return fact | ({"to": found["coming"]} if at == "sent" and "coming" in found else {})

    async def _amounts(
        self, lots: Iterable[gs1_keys.Lot], written: Mapping[gs1_keys.Key, frozenset[str]]
    ) -> list[dict[str, Any]]:
        """Who has how many packs of lots that are only counted: first who has them, then what was sold."""
        found = []
        for key in lots:
            ids = {
                lot.id: None
                for one in self._parties.recorders.values()
                for lot in await one.inventory_db.lots(key.gtin, key.lot)
                if lot.told != "packs"
            }
            count: Counter[str] = Counter()
            for lot in ids:
                for page in range(packs.PAGES):
                    for held in await self._state.judge(lambda state: packs.holdings(state, lot, page)):  # noqa: B023
                        where = self._parties.name(held.party.who) or "in_transit"
                        count["dispensed" if held.party.state == "sold" else where] += held.count
            order = [*self._parties.recorders, "in_transit", "dispensed"]
            found += [
                {"epcClass": written.get(key), "where": where, "quantity": count[where]}
                for where in order
                if count[where]
            ]
        return found

    async def _sums(self, known: Sequence[Known]) -> dict[str, Any]:
        held = Counter(one.holder for one in known if one.state == "held")
        states = Counter(one.state for one in known)
        inside = 0
        for one in known:
            if one.state == "held" and one.holder is not None:
                book = self._parties.recorders[one.holder].inventory_db
                here = await book.pack(gs1_keys.Pack(one.pack.gtin, one.pack.serial))
                inside += here is not None and bool(here.inside)
        makers = {one.pack.lot: await self._maker(one.pack.lot) for one in known}
        sums: dict[str, Any] = {f"held by {name}": count for name, count in held.items()}
        sums |= {f"packs_at_{name}": count for name, count in held.items()}
        away = sum(one.holder != makers[one.pack.lot] for one in known if one.state == "held")
        sums |= {"sold": states["sold"], "packs_sold": states["sold"], "still_in_transit": states["sent"]}
        sums |= {"packs_made": len(known), "received": away, "packs_inside_case": inside}
        recalled = [one for one in known if await self._is_recalled(one.pack.lot)]
        held = Counter(one.holder for one in recalled if one.state == "held")
        sold = sum(one.state == "sold" for one in recalled)
        back = [one for one in recalled if one.state == "held" and one.holder == makers[one.pack.lot]]
        sums |= {
            "lot_made": len(recalled),
            "lot_sold_before_recall": sold,
            "lot_used_in_patients": sold,
            "lot_sent_back": sum([await self._was_away(one.pack) for one in back]),
            "lot_on_shelf": sum(held.values()) - len(back),
            **{f"lot_still_at_{name}": count for name, count in held.items()},
        }
        return {"totals": sums, "packs": len(known), "still_inside_a_case": inside}

    async def _maker(self, lot: bytes) -> str | None:
        known = await self._state.judge(lambda state: contract.LOTS.get(state, lot))
        return None if known is None else self._parties.name(known.maker)

    async def _is_recalled(self, lot: bytes) -> bool:
        known = await self._state.judge(lambda state: contract.LOTS.get(state, lot))
        return known is not None and known.recalled is not None

    async def _was_away(self, pack: Pack) -> bool:
        key = gs1_keys.Pack(pack.gtin, pack.serial)
        found = [await one.inventory_db.pack(key) for one in self._parties.recorders.values()]
        return any(one is not None and one.state == "sent" for one in found)


def _written(case: Case, texts: Iterable[str], numbers: Numbers) -> dict[gs1_keys.Key, frozenset[str]]:
    """What the files call each thing."""
    found: dict[gs1_keys.Key, set[str]] = defaultdict(set)
    for text in texts:
        for code in set(_CODE.findall(text)):
            try:
                found[numbers.read(case, unescape(code))].add(unescape(code))
            except Refused:
                continue
    return {key: frozenset(spellings) for key, spellings in found.items()}
