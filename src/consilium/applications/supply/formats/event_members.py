"""Read the fields of one EPCIS event, recording each fault and continuing.

Source: EPCIS 2.0, section 7.4, and its JSON schema.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from decimal import Decimal
from typing import Any, Final

from consilium.applications.supply.formats.codes import identified
from consilium.applications.supply.formats.epcis_json import Json
from consilium.applications.supply.formats.problems import Faults, said
from consilium.applications.supply.model.events import Amount
from consilium.applications.supply.model.gs1_keys import Key, Party, Place
from consilium.applications.supply.model.timestamps import is_offset, loose_ms_of, ms_of
from consilium.applications.supply.model.vocabulary import Vocabulary, is_uri
from consilium.formats import strict
from consilium.ledger.api import Refused

COUNT_MAX: Final = 2**53
"""The maximum quantity, which is the largest integer that every JSON parser represents exactly."""
DECIMALS_MAX: Final = 9
_UNIT: Final = re.compile(r"[A-Z0-9]{2,3}")
PIECES: Final = frozenset({"C62", "EA", "H87", "NAR", "PCE"})
"""The units that mean a number of packs."""


class EventReader:
    """A reader for one event's fields. A missing or invalid field is read as empty."""

    def __init__(self, event: Json, place: str, faults: Faults, *, allows_repeats: bool = False) -> None:
        self.event = event
        self._allows_repeats = allows_repeats
        self._place = place
        self._faults = faults

    def fault(self, name: str, text: str) -> None:
        """Record a fault for a field, naming it without its namespace."""
        self._faults.add(f"{self._place}.{name.rpartition('}')[2]}", text)

    def text(self, name: str) -> str:
        """Return a text field, or an empty string."""
        value = self.event.get(name)
        if value is None:
            return ""
        if not isinstance(value, str) or not value.strip():
            self.fault(name, f"{said(value)} is not a text")
            return ""
        return value.strip()

    def uri(self, name: str) -> str:
        """Return a URI field, or an empty string."""
        text = self.text(name)
        if text and not is_uri(text):
            self.fault(name, f"{said(text)} is not a URI")
        return text

    def word(self, name: str, vocabulary: Vocabulary) -> str:
        """Return a vocabulary term or a custom URI, or an empty string."""
        text = self.text(name)
        return self._word(name, text, vocabulary) if text else ""

    def moment(self, name: str) -> int:
        """Return a required timestamp in milliseconds since 1970."""
        text = self.text(name)
        ms = ms_of(text) if text else None
        if ms is None and (text or name not in self.event):
            self.fault(
                name, f"{said(text)} is not a date with a time and an offset" if text else "it is missing"
            )
        return ms or 0

    def loose_moment(self, name: str) -> int:
        """Return a required timestamp on which no rule depends. It may lack seconds or an offset."""
        text = self.text(name)
        ms = loose_ms_of(text)
        if ms is None and (text or name not in self.event):
            self.fault(name, f"{said(text)} is not a date with a time" if text else "it is missing")
        return ms or 0

    def require_offset(self, name: str) -> None:
        """Record a fault unless the field is a valid time zone offset."""
        text = self.text(name)
        if text and not is_offset(text):
            self.fault(name, f"{said(text)} is not an offset such as +01:00")
        elif name not in self.event:
            self.fault(name, "it is missing")

    def key(self, name: str) -> Key | None:
        """Return the key that a URI field identifies, or None."""
        text = self.text(name)
        return self._key(name, text) if text else None

    def keys(self, name: str) -> tuple[Key, ...]:
        """Return the distinct keys in a list of URIs.

        A repeated URI is a fault in JSON, but the XML schema allows it. Two notations of one key are no fault.
        """
        seen: dict[str, Key | None] = {}
        for number, text in enumerate(self._list(name)):
            if not isinstance(text, str):
                self.fault(f"{name}[{number}]", f"{said(text)} is not a text")
            elif text in seen and self._allows_repeats:
                strict.note(f"{self._place}.{name} repeats an identifier, which was counted once.")
            elif text in seen:
                self.fault(f"{name}[{number}]", f"{said(text)} is already in the list")
            else:
                seen[text] = self._key(f"{name}[{number}]", text)
        return tuple(dict.fromkeys(key for key in seen.values() if key is not None))

    def amounts(self, name: str) -> tuple[Amount, ...]:
        """Return a quantity list's amounts, summed for each lot or product and unit."""
        found: dict[tuple[Key, str], Decimal | None] = {}
        seen: set[str] = set()
        for number, one in enumerate(self._objects(name)):
            text = repr(sorted(dict.items(one.event)))
            for field in one.event:
                if field not in ("epcClass", "quantity", "uom") and not field.startswith("{"):
                    one.fault(field[:80], "this field is not allowed in a quantity")
            if text in seen:
                self.fault(f"{name}[{number}]", "the same entry is already in the list")
            seen.add(text)
            if "epcClass" not in one.event:
                one.fault("epcClass", "it is missing")
            of = one.key("epcClass")
            quantity, unit = one.quantity()
            if of is not None:
                known = found.get((of, unit), Decimal(0))
                found[of, unit] = None if quantity is None or known is None else known + quantity
        return tuple(
            Amount(of, some if unit or some is None else int(some), unit)
            for (of, unit), some in found.items()
        )

    def typed(self, name: str, item: str, vocabulary: Vocabulary, needs_type: bool) -> dict[str, str]:
        """Return a list of typed values as a mapping by type, keeping the first value of each type."""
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
        """Return a location's GLN, or an empty string if it has another kind of identifier."""
        if name not in self.event:
            return ""
        inner = self.inner(name)
        if inner is None:
            return ""
        if "id" not in inner.event:
            inner.fault("id", "it is missing")
        text = inner.text("id")
        return gln_at(text) if text and inner.key("id") is not None else ""

    def inner(self, name: str) -> EventReader | None:
        """Return a reader for a nested object, or None."""
        value = self.event.get(name)
        if value is None:
            return None
        if not isinstance(value, dict):
            self.fault(name, f"{said(value)} is not an object")
            return None
        return EventReader(value, f"{self._place}.{name}", self._faults)

    def words(self, name: str, vocabulary: Vocabulary) -> tuple[str, ...]:
        """Return a list of vocabulary terms."""
        found = []
        for number, text in enumerate(self._list(name)):
            here = f"{name}[{number}]"
            if isinstance(text, str):
                found.append(self._word(here, text, vocabulary))
            else:
                self.fault(here, f"{said(text)} is not a text")
        return tuple(found)

    def uris(self, name: str) -> tuple[str, ...]:
        """Return a list of URIs."""
        found = self._list(name)
        for number, text in enumerate(found):
            if not isinstance(text, str) or not is_uri(text.strip()):
                self.fault(f"{name}[{number}]", f"{said(text)} is not a URI")
        return tuple(str(one).strip() for one in found)

    def quantity(self) -> tuple[Decimal | None, str]:
        """Return the quantity, or None if there is none, and its unit, which is empty for a number of packs."""
        unit = self.text("uom")
        if unit and not _UNIT.fullmatch(unit):
            self.fault("uom", f"{said(unit)} is not a UN/CEFACT unit such as KGM")
        unit = "" if unit in PIECES else unit
        value = self.event.get("quantity")
        if value is None:
            return None, unit
        if isinstance(value, bool) or not isinstance(value, int | Decimal):
            self.fault("quantity", f"{said(value)} is not a number")
            return None, unit
        if not 0 <= value <= COUNT_MAX:
            self.fault("quantity", f"{said(value)} is negative or too large")
        elif value != round(Decimal(value), DECIMALS_MAX):
            self.fault("quantity", f"{said(value)} has more than {DECIMALS_MAX} decimal places")
        elif not unit and value != int(value):
            self.fault("quantity", f"{said(value)} packs: a quantity without a unit must be a whole number")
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
            self.fault(name, f"{said(text)} is not a term of the Core Business Vocabulary")
        return word or ""

    def _list(self, name: str) -> list[Any]:
        value = self.event.get(name)
        if value is None:
            return []
        if not isinstance(value, list):
            self.fault(name, f"{said(value)} is not a list")
            return []
        return value

    def _objects(self, name: str) -> Iterable[EventReader]:
        for number, one in enumerate(self._list(name)):
            if isinstance(one, dict):
                yield EventReader(one, f"{self._place}.{name}[{number}]", self._faults)
            else:
                self.fault(f"{name}[{number}]", f"{said(one)} is not an object")


def key_at(uri: object) -> Key | None:
    """Return the key that a URI identifies, or None if it is invalid."""
    try:
        return identified(uri) if isinstance(uri, str) else None
    except Refused:
        return None


def gln_at(uri: str) -> str:
    """Return the GLN of a party or location, or an empty string if the URI is not a GLN."""
    key = key_at(uri)
    return key.gln if isinstance(key, Party | Place) else ""
