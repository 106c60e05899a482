"""One event as it is written: read member by member, while each fault is noted and the rest is read on.

Source: EPCIS 2.0, section 7.4, and its JSON schema.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import date
from decimal import Decimal
from typing import Any, Final

from consilium.applications.supply.formats.codes import identified
from consilium.applications.supply.formats.epcis_json import Json
from consilium.applications.supply.formats.problems import Faults, said
from consilium.applications.supply.model.events import Amount, Measured
from consilium.applications.supply.model.gs1_keys import LOT_CHARS_MAX, Key, Party, Place, written
from consilium.applications.supply.model.timestamps import is_offset, ms_of
from consilium.applications.supply.model.vocabulary import Vocabulary, is_uri
from consilium.formats import dates
from consilium.ledger.api import Refused

COUNT_MAX: Final = 2**53
"""Packs in one amount; what counts exactly in every program."""
_UNIT: Final = re.compile(r"[A-Z0-9]{2,3}")
_MASTER_DATA: Final = "{urn:epcglobal:cbv:mda}"
_PRODUCTS: Final = "{https://gs1.org/voc/}"
_DAY: Final = re.compile(r"([0-9]{4}-[0-9]{2}-[0-9]{2})(?:T.*|Z|[+-][0-9]{2}:[0-9]{2})?")


class Written:
    """See the module. What is missing or wrong is read as nothing."""

    def __init__(self, event: Json, place: str, faults: Faults) -> None:
        self.event = event
        self._place = place
        self._faults = faults

    def fault(self, name: str, text: str) -> None:
        """Note what is wrong with a member. Its name is said without its namespace."""
        self._faults.add(f"{self._place}.{name.rpartition('}')[2]}", text)

    def text(self, name: str) -> str:
        """A text, or nothing."""
        value = self.event.get(name)
        if value is None:
            return ""
        if not isinstance(value, str) or not value.strip():
            self.fault(name, f"{said(value)} is no text")
            return ""
        return value.strip()

    def uri(self, name: str) -> str:
        """A URI, or nothing."""
        text = self.text(name)
        if text and not is_uri(text):
            self.fault(name, f"{said(text)} is no URI")
        return text

    def word(self, name: str, vocabulary: Vocabulary) -> str:
        """A word of a vocabulary, or a firm's own URI, or nothing."""
        text = self.text(name)
        return self._word(name, text, vocabulary) if text else ""

    def moment(self, name: str) -> int:
        """Milliseconds since 1970 of a time that must be there."""
        text = self.text(name)
        ms = ms_of(text) if text else None
        if ms is None and (text or name not in self.event):
            self.fault(
                name, f"{said(text)} is no date with a time and an offset" if text else "it is missing"
            )
        return ms or 0

    def require_offset(self, name: str) -> None:
        """The offset of the clocks on the spot must be there."""
        text = self.text(name)
        if text and not is_offset(text):
            self.fault(name, f"{said(text)} is no offset as in +01:00")
        elif name not in self.event:
            self.fault(name, "it is missing")

    def key(self, name: str) -> Key | None:
        """What one URI names, or nothing."""
        text = self.text(name)
        return self._key(name, text) if text else None

    def keys(self, name: str) -> tuple[Key, ...]:
        """What a list of URIs names, each thing once. The same text twice is a fault; one thing may have two names."""
        seen: dict[str, Key | None] = {}
        for number, text in enumerate(self._list(name)):
            if not isinstance(text, str):
                self.fault(f"{name}[{number}]", f"{said(text)} is no text")
            elif text in seen:
                self.fault(f"{name}[{number}]", f"{said(text)} is in the list already")
            else:
                seen[text] = self._key(f"{name}[{number}]", text)
        return tuple(dict.fromkeys(key for key in seen.values() if key is not None))

    def amounts(self, name: str) -> tuple[tuple[Amount, ...], tuple[Measured, ...]]:
        """Amounts of lots and products, each once: what is counted, and what is measured."""
        found: dict[tuple[Key, str], Decimal | None] = {}
        seen: set[str] = set()
        for number, one in enumerate(self._objects(name)):
            text = repr(sorted(one.event.items()))
            if text in seen:
                self.fault(f"{name}[{number}]", "the same is in the list already")
            seen.add(text)
            if "epcClass" not in one.event:
                one.fault("epcClass", "it is missing")
            of = one.key("epcClass")
            quantity, unit = one._quantity()
            if of is not None:
                known = found.get((of, unit), Decimal(0))
                found[of, unit] = None if quantity is None or known is None else known + quantity
        counted = [
            Amount(of, None if some is None else int(some)) for (of, unit), some in found.items() if not unit
        ]
        measured = [
            Measured(of, some, unit) for (of, unit), some in found.items() if unit and some is not None
        ]
        return tuple(counted), tuple(measured)

    def typed(self, name: str, item: str, vocabulary: Vocabulary, needs_type: bool) -> dict[str, str]:
        """A list of texts that have types, by type; of several of one type, the first."""
        found: dict[str, str] = {}
        for one in self._objects(name):
            text = one.text(item)
            if text:
                one.key(item)
            kind = one.word("type", vocabulary)
            if item not in one.event:
                one.fault(item, "it is missing")
            if needs_type and "type" not in one.event:
                one.fault("type", "it is missing")
            found.setdefault(kind, text)
        return found

    def point(self, name: str) -> str:
        """The GLN of a place, or nothing where it is named otherwise."""
        if name not in self.event:
            return ""
        inner = self.inner(name)
        if inner is None:
            return ""
        if "id" not in inner.event:
            inner.fault("id", "it is missing")
        text = inner.text("id")
        return gln_at(text) if text and inner.key("id") is not None else ""

    def inner(self, name: str) -> Written | None:
        """An object within it, or nothing."""
        value = self.event.get(name)
        if value is None:
            return None
        if not isinstance(value, dict):
            self.fault(name, f"{said(value)} is no object")
            return None
        return Written(value, f"{self._place}.{name}", self._faults)

    def words(self, name: str, vocabulary: Vocabulary) -> tuple[str, ...]:
        """A list of words of a vocabulary."""
        found = []
        for number, text in enumerate(self._list(name)):
            here = f"{name}[{number}]"
            if isinstance(text, str):
                found.append(self._word(here, text, vocabulary))
            else:
                self.fault(here, f"{said(text)} is no text")
        return tuple(found)

    def uris(self, name: str) -> tuple[str, ...]:
        """A list of URIs."""
        found = self._list(name)
        for number, text in enumerate(found):
            if not isinstance(text, str) or not is_uri(text.strip()):
                self.fault(f"{name}[{number}]", f"{said(text)} is no URI")
        return tuple(str(one).strip() for one in found)

    def lot(self) -> tuple[str, date | None]:
        """The lot number and the last day that its maker gave to what came into being."""
        data = self.inner("ilmd")
        if data is None:
            return "", None
        lot = data._first(
            f"{_MASTER_DATA}lotNumber", f"{_PRODUCTS}hasBatchLotNumber", f"{_PRODUCTS}batchLotNumber"
        )
        last = data._first(f"{_MASTER_DATA}itemExpirationDate", f"{_PRODUCTS}expirationDate")
        try:
            number = data.text(lot) if lot else ""
            number = written(number, LOT_CHARS_MAX, "lot number") if number else ""
        except Refused as refusal:
            data.fault(lot, refusal.detail)
            number = ""
        return number, data._day(last) if last else None

    def _first(self, *names: str) -> str:
        return next((one for one in names if one in self.event), "")

    def _day(self, name: str) -> date | None:
        text = self.text(name)
        day = _DAY.fullmatch(text)
        try:
            return dates.parse_day(day[1] if day else "")
        except ValueError:
            if text:
                self.fault(name, f"{said(text)} is no day as in 2028-02-29")
            return None

    def _quantity(self) -> tuple[Decimal | None, str]:
        unit = self.text("uom")
        if unit and not _UNIT.fullmatch(unit):
            self.fault("uom", f"{said(unit)} is no unit of UN/CEFACT, as in KGM")
        value = self.event.get("quantity")
        if value is None:
            return None, unit
        if isinstance(value, bool) or not isinstance(value, int | Decimal):
            self.fault("quantity", f"{said(value)} is no number")
            return None, unit
        if not 0 <= value <= COUNT_MAX:
            self.fault("quantity", f"{said(value)} is no amount of anything")
        elif not unit and value != int(value):
            self.fault("quantity", f"{said(value)} packs: without a unit, whole ones are counted")
        else:
            return Decimal(value), unit
        return None, unit

    def _key(self, name: str, text: str) -> Key | None:
        try:
            return identified(text)
        except Refused as refusal:
            self.fault(name, refusal.detail)
            return None

    def _word(self, name: str, text: str, vocabulary: Vocabulary) -> str:
        word = vocabulary.word(text)
        if word is None:
            self.fault(name, f"{said(text)} is no word of the Core Business Vocabulary")
        return word or ""

    def _list(self, name: str) -> list[Any]:
        value = self.event.get(name)
        if value is None:
            return []
        if not isinstance(value, list):
            self.fault(name, f"{said(value)} is no list")
            return []
        return value

    def _objects(self, name: str) -> Iterable[Written]:
        for number, one in enumerate(self._list(name)):
            if isinstance(one, dict):
                yield Written(one, f"{self._place}.{name}[{number}]", self._faults)
            else:
                self.fault(f"{name}[{number}]", f"{said(one)} is no object")


def key_at(uri: object) -> Key | None:
    """What a URI names, or nothing where it is none."""
    try:
        return identified(uri) if isinstance(uri, str) else None
    except Refused:
        return None


def gln_at(uri: str) -> str:
    """The GLN of a party or a place, or nothing where it is named otherwise."""
    key = key_at(uri)
    return key.gln if isinstance(key, Party | Place) else ""
