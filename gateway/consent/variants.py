"""FHIR Consents as systems and people save them: other encodings, empty members, codes in other letters.

What says the same in another way is read, and a sentence says how. What might limit a rule is never guessed: an empty
list of recipients is what a form leaves behind in which nobody was chosen, and to leave it out would mean everybody.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from consilium.contracts.kernel.conditions import CONFIDENTIALITY
from consilium.contracts.kernel.purposes import PURPOSES
from consilium.formats.fhir.code_systems import plain_system
from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.strict_json import read_json
from consilium.gateway.consent.terminology import (
    ACT_REASON,
    BASE_RULES,
    CONSENT_ACTION,
    PARTICIPATION,
    POLICY_RULE,
    RECIPIENTS,
    RESOURCE_TYPES,
    SCOPE,
    ConsentRefused,
)
from consilium.ingest.classification.table import Table
from consilium.ledger.errors import Refused

DEPTH_MAX: Final = 64
VALUES_MAX: Final = 65_536

_ACTIONS: Final = ("access", "collect", "correct", "disclose", "use")
_SCOPES: Final = ("adr", "patient-privacy", "research", "treatment")
_CODES: Final[Mapping[str, tuple[str, ...]]] = {
    "resourceType": ("Consent",),
    "status": ("active", "draft", "entered-in-error", "inactive", "proposed", "rejected"),
    "type": ("deny", "permit"),
    "meaning": ("authoredby", "dependents", "instance", "related"),
}
"""Elements of a Consent that are codes without a system."""
_BEYOND: Final = re.compile(r"\+?0*[1-9][0-9]{4,}-")
"""A year of more than four digits, as programs write the end of their own calendars."""
_LAST_DATE: Final = "9999-12-31"
_HARMLESS: Final = frozenset(
    {"display", "extension", "id", "provision", "purpose", "text", "userSelected", "version"}
)
"""What limits no rule where it is empty. An empty purpose is none, which has a meaning of its own."""
_NOT_READ: Final = frozenset({"contained", "extension", "meta", "text"})


def consent_from_json(raw: bytes) -> dict[str, Any]:
    """The resource in a file: UTF-8, UTF-16 or UTF-32, with or without a byte order mark. Raises ConsentRefused, also
    where a member comes twice: one reader would take the first, another the last."""
    try:
        text = raw.decode(json.detect_encoding(raw)).removeprefix("\ufeff")
        resource = read_json(text.encode(), DEPTH_MAX, VALUES_MAX)
    except UnicodeError:
        raise ConsentRefused("Consent", "is no text in UTF-8 or UTF-16") from None
    except Refused as refusal:
        told = "" if refusal.code == "bundle.duplicate_key" else "is no JSON: "
        raise ConsentRefused("Consent", f"{told}{refusal.detail}") from None
    if not isinstance(resource, dict):
        raise ConsentRefused("Consent", "is no JSON object")
    return resource


def tidied(resource: Mapping[str, Any], table: Table) -> tuple[dict[str, Any], tuple[str, ...]]:
    """The resource without empty members and with codes as their systems write them, and a sentence for each change.
    Raises ConsentRefused where something is empty that might limit a rule."""
    tidy = _Tidy(table)
    return tidy.members(resource, "Consent"), tuple(dict.fromkeys(tidy.notes))


class _Tidy:
    def __init__(self, table: Table) -> None:
        self.notes: list[str] = []
        self._systems: dict[str, tuple[str, Iterable[str]]] = {
            plain_system(system): (system, codes)
            for system, codes in (
                (ACT_REASON, PURPOSES),
                (SCOPE, _SCOPES),
                (PARTICIPATION, RECIPIENTS),
                (CONSENT_ACTION, _ACTIONS),
                (RESOURCE_TYPES, resource_types()),
                (table.confidentiality_system, CONFIDENTIALITY),
                (table.sensitivity_system, {*table.whole_class, *BASE_RULES}),
                (POLICY_RULE, {*table.whole_class, *BASE_RULES}),
            )
        }

    def value(self, name: str, value: Any, path: str) -> Any:
        """A member's value, tidied; an empty one where nothing is left of it."""
        if name in _NOT_READ:
            return value
        if isinstance(value, dict):
            return self.members(value, path)
        if isinstance(value, list):
            items = [self.value(name, item, f"{path}[{place}]") for place, item in enumerate(value)]
            return self._without_empty(items, path)
        if isinstance(value, str) and name in _CODES:
            return self._code(value, _CODES[name], path)
        if name == "end" and isinstance(value, str) and _BEYOND.match(value):
            self.notes.append(f"{path} {value[:32]!r} lies beyond all dates: it was read as without end")
            return _LAST_DATE
        return value

    def members(self, value: Mapping[str, Any], path: str) -> dict[str, Any]:
        """An object without its empty members."""
        found = {}
        for name, item in value.items():
            place = f"{path}.{name}"
            if name.startswith("_") and path.startswith("Consent.provision") and name[1:] not in value:
                raise ConsentRefused(place, "says in an extension alone what might limit the rule")
            tidy = self.value(name, item, place)
            if _is_empty(tidy):
                self._empty(name, place)
            else:
                found[name] = tidy
        system, code = found.get("system"), found.get("code")
        if isinstance(system, str) and isinstance(code, str) and plain_system(system) in self._systems:
            found["system"], codes = self._systems[plain_system(system)]
            found["code"] = self._code(code, codes, f"{path}.code")
        return found

    def _without_empty(self, items: list[Any], path: str) -> list[Any]:
        left = [item for item in items if not _is_empty(item)]
        if len(left) < len(items):
            self._empty(path.rpartition(".")[2], path)
        return left

    def _empty(self, name: str, path: str) -> None:
        if path.startswith("Consent.provision") and name not in _HARMLESS:
            raise ConsentRefused(path, "is empty: it might limit the rule, and does not say how")
        self.notes.append(f"{path} is empty, and was left out")

    def _code(self, code: str, known: Iterable[str], path: str) -> str:
        """The code that differs in letter case and outer spaces alone, where there is exactly one."""
        if code in known:
            return code
        meant = [one for one in known if one.casefold() == code.strip().casefold()]
        if len(meant) != 1:
            return code
        self.notes.append(f"{path} {code!r} was read as {meant[0]}")
        return meant[0]


def _is_empty(value: Any) -> bool:
    return value is None or value == {} or value == [] or (isinstance(value, str) and not value.strip())
