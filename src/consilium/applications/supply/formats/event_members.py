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
from consilium.applications.supply.formats.problems import Faults, quote_value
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

    def __init__(self, event: Json, path: str, faults: Faults, *, allows_repeats: bool = False) -> None:
        self.event = event
        self._allows_repeats = allows_repeats
        self._path = path
        self._faults = faults

    def fault(self, name: str, message: str) -> None:
        """Record a fault for a field, naming it without its namespace."""
        self._faults.add(f"{self._path}.{name.rpartition('}')[2]}", message)

    def text(self, name: str) -> str:
        """Return a text field, or an empty string."""
        value = self.event.get(name)
        if value is None:
            return ""
        if not isinstance(value, str) or not value.strip():
            self.fault(name, f"{quote_value(value)} is not a text")
            return ""
        return value.strip()

    def uri(self, name: str) -> str:
        """Return a URI field, or an empty string."""
        text = self.text(name)
        if text and not is_uri(text):
            self.fault(name, f"{quote_value(text)} is not a URI")
        return text

    def word(self, name: str, vocabulary: Vocabulary) -> str:
        """Return a vocabulary term or a custom URI, or an empty string."""
        text = self.text(name)
        return self._word(name, text, vocabulary) if text else ""

    def timestamp(self, name: str) -> int:
        """Return a required timestamp in milliseconds since 1970."""
        text = self.text(name)
        time_ms = ms_of(text) if text else None
        if time_ms is None and (text or name not in self.event):
            self.fault(
                name,
                f"{quote_value(text)} is not a date with a time and an offset" if text else "it is missing",
            )
        return time_ms or 0

    def loose_timestamp(self, name: str) -> int:
        """Return a required timestamp in milliseconds. The timestamp may omit its seconds or its time zone offset,
        because no rule depends on it.
        """
        text = self.text(name)
        time_ms = loose_ms_of(text)
        if time_ms is None and (text or name not in self.event):
            self.fault(name, f"{quote_value(text)} is not a date with a time" if text else "it is missing")
        return time_ms or 0

    def require_offset(self, name: str) -> None:
        """Record a fault unless the field is a valid time zone offset."""
        text = self.text(name)
        if text and not is_offset(text):
            self.fault(name, f"{quote_value(text)} is not an offset such as +01:00")
        elif name not in self.event:
            self.fault(name, "it is missing")

    def key(self, name: str) -> Key | None:
        """Return the key that a URI field identifies, or None."""
        text = self.text(name)
        return self._key(name, text) if text else None

    def keys(self, name: str) -> tuple[Key, ...]:
        """Return the distinct keys in a list of URIs.

        A repeated URI is a fault in JSON, but the XML schema allows it. The same key in two notations is accepted.
        """
        keys_by_uri: dict[str, Key | None] = {}
        for index, uri in enumerate(self._list(name)):
            if not isinstance(uri, str):
                self.fault(f"{name}[{index}]", f"{quote_value(uri)} is not a text")
            elif uri in keys_by_uri and self._allows_repeats:
                strict.note(f"{self._path}.{name} repeats an identifier, which was counted once.")
            elif uri in keys_by_uri:
                self.fault(f"{name}[{index}]", f"{quote_value(uri)} is already in the list")
            else:
                keys_by_uri[uri] = self._key(f"{name}[{index}]", uri)
        return tuple(dict.fromkeys(key for key in keys_by_uri.values() if key is not None))

    def amounts(self, name: str) -> tuple[Amount, ...]:
        """Return a quantity list's amounts, summed for each lot or product and unit."""
        totals: dict[tuple[Key, str], Decimal | None] = {}
        seen_entries: set[str] = set()
        for index, entry_reader in enumerate(self._objects(name)):
            entry_text = repr(sorted(dict.items(entry_reader.event)))
            for field in entry_reader.event:
                if field not in ("epcClass", "quantity", "uom") and not field.startswith("{"):
                    entry_reader.fault(field[:80], "this field is not allowed in a quantity")
            if entry_text in seen_entries:
                self.fault(f"{name}[{index}]", "the same entry is already in the list")
            seen_entries.add(entry_text)
            if "epcClass" not in entry_reader.event:
                entry_reader.fault("epcClass", "it is missing")
            class_key = entry_reader.key("epcClass")
            quantity, unit = entry_reader.quantity()
            if class_key is not None:
                previous_total = totals.get((class_key, unit), Decimal(0))
                totals[class_key, unit] = (
                    None if quantity is None or previous_total is None else previous_total + quantity
                )
        return tuple(
            Amount(class_key, total if unit or total is None else int(total), unit)
            for (class_key, unit), total in totals.items()
        )

    def typed_values(
        self, name: str, value_field: str, vocabulary: Vocabulary, needs_type: bool
    ) -> dict[str, str]:
        """Return a list of typed values as a mapping by type, keeping the first value of each type."""
        values_by_type: dict[str, str] = {}
        for entry_reader in self._objects(name):
            text = entry_reader.text(value_field)
            if text:
                entry_reader.key(value_field)
            value_type = entry_reader.word("type", vocabulary)
            if value_field not in entry_reader.event:
                entry_reader.fault(value_field, "it is missing")
            if needs_type and "type" not in entry_reader.event:
                entry_reader.fault("type", "it is missing")
            values_by_type.setdefault(value_type, text)
        return values_by_type

    def location_gln(self, name: str) -> str:
        """Return a location's GLN, or an empty string if it has another kind of identifier."""
        if name not in self.event:
            return ""
        location_reader = self.nested_reader(name)
        if location_reader is None:
            return ""
        if "id" not in location_reader.event:
            location_reader.fault("id", "it is missing")
        text = location_reader.text("id")
        return gln_at(text) if text and location_reader.key("id") is not None else ""

    def nested_reader(self, name: str) -> EventReader | None:
        """Return a reader for a nested object, or None."""
        value = self.event.get(name)
        if value is None:
            return None
        if not isinstance(value, dict):
            self.fault(name, f"{quote_value(value)} is not an object")
            return None
        return EventReader(value, f"{self._path}.{name}", self._faults)

    def words(self, name: str, vocabulary: Vocabulary) -> tuple[str, ...]:
        """Return a list of vocabulary terms."""
        terms = []
        for index, text in enumerate(self._list(name)):
            item_path = f"{name}[{index}]"
            if isinstance(text, str):
                terms.append(self._word(item_path, text, vocabulary))
            else:
                self.fault(item_path, f"{quote_value(text)} is not a text")
        return tuple(terms)

    def uris(self, name: str) -> tuple[str, ...]:
        """Return a list of URIs."""
        uris = self._list(name)
        for index, text in enumerate(uris):
            if not isinstance(text, str) or not is_uri(text.strip()):
                self.fault(f"{name}[{index}]", f"{quote_value(text)} is not a URI")
        return tuple(str(uri).strip() for uri in uris)

    def quantity(self) -> tuple[Decimal | None, str]:
        """Return the quantity, or None if there is none, and its unit, which is empty for a number of packs."""
        unit = self.text("uom")
        if unit and not _UNIT.fullmatch(unit):
            self.fault("uom", f"{quote_value(unit)} is not a UN/CEFACT unit such as KGM")
        unit = "" if unit in PIECES else unit
        value = self.event.get("quantity")
        if value is None:
            return None, unit
        if isinstance(value, bool) or not isinstance(value, int | Decimal):
            self.fault("quantity", f"{quote_value(value)} is not a number")
            return None, unit
        if not 0 <= value <= COUNT_MAX:
            self.fault("quantity", f"{quote_value(value)} is negative or too large")
        elif value != round(Decimal(value), DECIMALS_MAX):
            self.fault("quantity", f"{quote_value(value)} has more than {DECIMALS_MAX} decimal places")
        elif not unit and value != int(value):
            self.fault(
                "quantity", f"{quote_value(value)} packs: a quantity without a unit must be a whole number"
            )
        else:
            return Decimal(value), unit
        return None, unit

    def _key(self, name: str, uri: str) -> Key | None:
        try:
            return identified(uri)
        except Refused as refusal:
            self.fault(name, refusal.detail)
            return None

    def _word(self, name: str, text: str, vocabulary: Vocabulary) -> str:
        word = vocabulary.word(text)
        if word is None:
            self.fault(name, f"{quote_value(text)} is not a term of the Core Business Vocabulary")
        return word or ""

    def _list(self, name: str) -> list[Any]:
        value = self.event.get(name)
        if value is None:
            return []
        if not isinstance(value, list):
            self.fault(name, f"{quote_value(value)} is not a list")
            return []
        return value

    def _objects(self, name: str) -> Iterable[EventReader]:
        for index, element in enumerate(self._list(name)):
            if isinstance(element, dict):
                yield EventReader(element, f"{self._path}.{name}[{index}]", self._faults)
            else:
                self.fault(f"{name}[{index}]", f"{quote_value(element)} is not an object")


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
