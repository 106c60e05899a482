"""Normalise FHIR Consents that differ in encoding, empty elements or the case of codes.

Each normalisation produces a note for the user. An empty element that could restrict a rule is rejected: a form
with no selection leaves an empty recipient list, and dropping that list would permit everyone.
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
from consilium.formats.input_limits import DEPTH_MAX
from consilium.ingest.classification.table import Table
from consilium.ingest.consent.terminology import (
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
from consilium.ledger.errors import Refused

VALUES_MAX: Final = 65_536

_ACTIONS: Final = ("access", "collect", "correct", "disclose", "use")
_SCOPES: Final = ("adr", "patient-privacy", "research", "treatment")
_CODES: Final[Mapping[str, tuple[str, ...]]] = {
    "resourceType": ("Consent",),
    "status": ("active", "draft", "entered-in-error", "inactive", "proposed", "rejected"),
    "type": ("deny", "permit"),
    "meaning": ("authoredby", "dependents", "instance", "related"),
}
"""The Consent elements of type `code`, with their allowed values."""
_BEYOND_YEAR_9999: Final = re.compile(r"\+?0*[1-9][0-9]{4,}-")
"""Matches a year of more than four digits, which some programs write to mean "no end"."""
_LAST_DATE: Final = "9999-12-31"
_HARMLESS: Final = frozenset(
    {"display", "extension", "id", "provision", "purpose", "text", "userSelected", "version"}
)
"""Elements that cannot restrict a rule if they are empty.

An empty purpose counts as absent, which has its own meaning.
"""
_NOT_READ: Final = frozenset({"contained", "extension", "meta", "text"})


def consent_from_json(raw: bytes) -> dict[str, Any]:
    """Parse a Consent file in UTF-8, UTF-16 or UTF-32, with or without a byte order mark.

    Raises:
        ConsentRefused: If the file is not a JSON object, or has a duplicate key.
    """
    try:
        text = raw.decode(json.detect_encoding(raw)).removeprefix("\ufeff")
        resource = read_json(text.encode(), DEPTH_MAX, VALUES_MAX)
    except UnicodeError:
        raise ConsentRefused("Consent", "is not UTF-8 or UTF-16 text") from None
    except Refused as refusal:
        prefix = "" if refusal.code == "bundle.duplicate_key" else "is not valid JSON: "
        raise ConsentRefused("Consent", f"{prefix}{refusal.detail}") from None
    if not isinstance(resource, dict):
        raise ConsentRefused("Consent", "is not a JSON object")
    return resource


def normalise_consent(resource: Mapping[str, Any], table: Table) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Remove empty elements and normalise codes. Return the resource and a note for each change.

    Raises:
        ConsentRefused: If an empty element could restrict a rule.
    """
    normaliser = _Normaliser(table)
    return normaliser.normalise_object(resource, "Consent"), tuple(dict.fromkeys(normaliser.notes))


class _Normaliser:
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
        """Return the normalised value of an element, which may be empty."""
        if name in _NOT_READ:
            return value
        if isinstance(value, dict):
            return self.normalise_object(value, path)
        if isinstance(value, list):
            items = [self.value(name, child, f"{path}[{index}]") for index, child in enumerate(value)]
            return self._without_empty(items, path)
        if isinstance(value, str) and name in _CODES:
            return self._normalise_code(value, _CODES[name], path)
        if name == "end" and isinstance(value, str) and _BEYOND_YEAR_9999.match(value):
            self.notes.append(f"{path} {value[:32]!r} is after the year 9999 and was read as open-ended")
            return _LAST_DATE
        return value

    def normalise_object(self, value: Mapping[str, Any], path: str) -> dict[str, Any]:
        """Return a normalised object without its empty elements."""
        normalised_object = {}
        for name, child in value.items():
            child_path = f"{path}.{name}"
            if name.startswith("_") and path.startswith("Consent.provision") and name[1:] not in value:
                raise ConsentRefused(
                    child_path, "has only an extension and no value, so its effect on the rule is unknown"
                )
            normalised_child = self.value(name, child, child_path)
            if _is_empty(normalised_child):
                self._report_empty(name, child_path)
            else:
                normalised_object[name] = normalised_child
        system, code = normalised_object.get("system"), normalised_object.get("code")
        if isinstance(system, str) and isinstance(code, str) and plain_system(system) in self._systems:
            normalised_object["system"], codes = self._systems[plain_system(system)]
            normalised_object["code"] = self._normalise_code(code, codes, f"{path}.code")
        return normalised_object

    def _without_empty(self, items: list[Any], path: str) -> list[Any]:
        nonempty_items = [item for item in items if not _is_empty(item)]
        if len(nonempty_items) < len(items):
            self._report_empty(path.rpartition(".")[2], path)
        return nonempty_items

    def _report_empty(self, name: str, path: str) -> None:
        if path.startswith("Consent.provision") and name not in _HARMLESS:
            raise ConsentRefused(path, "is empty, so its effect on the rule is unknown")
        self.notes.append(f"{path} is empty and was ignored")

    def _normalise_code(self, code: str, known_codes: Iterable[str], path: str) -> str:
        """Return the one known code that matches, ignoring case and surrounding spaces, or else the code unchanged."""
        if code in known_codes:
            return code
        matching_codes = [
            known_code for known_code in known_codes if known_code.casefold() == code.strip().casefold()
        ]
        if len(matching_codes) != 1:
            return code
        self.notes.append(f"{path} {code!r} was read as {matching_codes[0]}")
        return matching_codes[0]


def _is_empty(value: Any) -> bool:
    return value is None or value == {} or value == [] or (isinstance(value, str) and not value.strip())
