"""Parse just enough of a source resource for syncing: its reference, version and patient.

The ingestion pipeline does the full validation.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

import msgspec

from consilium.formats.fhir import values
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.shared_resources import is_patient_specific
from consilium.ingest.validation.bundle import RESOURCE_BYTES_MAX
from consilium.ingest.validation.references import ABOUT
from consilium.ledger.errors import Refused

IN_ERROR: Final = "entered-in-error"
PATIENT: Final = "Patient"
OWN: Final = frozenset({"Appointment", PATIENT, "Provenance", "SupplyRequest"})
"""Types that belong to a patient although they have no patient or subject element."""
_STATUS: Final = ("status", "verificationStatus")
_REFERENCES_MAX: Final = 10_000
_resources: Final = msgspec.json.Decoder(dict[str, Any])


@dataclass(frozen=True)
class Version:
    """One version of a source resource.

    `name` is `Type/id`, `raw` the received bytes and `value` the parsed JSON. `base` is the server's URL, which
    distinguishes local references from external ones.
    """

    name: str
    raw: bytes = field(repr=False)
    value: Mapping[str, Any] = field(repr=False)
    base: str = ""

    @property
    def kind(self) -> str:
        """The resource type."""
        return self.name.partition("/")[0]

    @property
    def updated(self) -> str:
        """`meta.lastUpdated`, or empty if absent."""
        return _meta(self.value, "lastUpdated")

    @property
    def mark(self) -> str:
        """The version id and timestamp, or empty if the server provides neither."""
        numbered = f"{_meta(self.value, 'versionId')} {self.updated}"
        return numbered if numbered != " " else ""

    @property
    def is_error(self) -> bool:
        """Whether the resource is marked as entered in error."""
        return any(IN_ERROR in values.code(self.value.get(name)) for name in _STATUS)

    @cached_property
    def links(self) -> tuple[str, ...]:
        """The `Type/id` of every resource on the same server that this one references."""
        return tuple(dict.fromkeys(self._references(self.value)))[:_REFERENCES_MAX]

    @cached_property
    def patient(self) -> str:
        """The resource's patient as `Patient/id`, or empty unless it references exactly one."""
        if self.kind == PATIENT:
            return self.name
        about = {one for name in ABOUT for one in self._references(self.value.get(name)) if _is_patient(one)}
        about = about or {one for one in self.links if _is_patient(one)}
        return next(iter(about)) if len(about) == 1 else ""

    @property
    def is_nobodys(self) -> bool:
        """Whether this is a shared resource, such as a Practitioner, that is submitted with the records referencing
        it.
        """
        return not is_own(self.kind) and not self.patient

    @property
    def replaced_by(self) -> str:
        """The surviving Patient if this Patient was merged, or else empty."""
        links = self.value.get("link") if self.kind == PATIENT else None
        for one in links if isinstance(links, list) else []:
            if isinstance(one, dict) and one.get("type") == "replaced-by":
                return next(self._references(one.get("other")), "")
        return ""

    def _references(self, value: Any) -> Iterator[str]:
        waiting = [value]
        while waiting:
            one = waiting.pop()
            if isinstance(one, dict):
                said = one.get("reference", one.get("url"))
                found = name_of(said, self.base) if isinstance(said, str) else None
                # A `url` counts as a reference only if it points to a Binary.
                if found is not None and ("reference" in one or found.startswith("Binary/")):
                    yield found
                waiting.extend(one.values())
            elif isinstance(one, list):
                waiting.extend(one)


def name_of(reference: str, base: str) -> str | None:
    """Reduce a reference to `Type/id`, or return None if it points to another server."""
    plain = reference_names.normalise_reference(reference).removeprefix(f"{base}/")
    return reference_names.tail(plain) if "://" not in plain else None


def version_of(raw: bytes, base: str) -> Version:
    """Parse a resource. Raises Refused `following.bad_answer` if it is oversized, malformed, or lacks a type or id."""
    if len(raw) > RESOURCE_BYTES_MAX:
        raise Refused("following.bad_answer", f"a resource has more than {RESOURCE_BYTES_MAX} bytes")
    try:
        value = _resources.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise Refused("following.bad_answer", "a resource is not a JSON object") from None
    kind, identifier = value.get("resourceType"), value.get("id")
    name = f"{kind}/{identifier}"
    if not isinstance(kind, str) or not isinstance(identifier, str) or reference_names.tail(name) != name:
        raise Refused("following.bad_answer", "a resource lacks a FHIR R4 type or an id")
    return Version(name, raw, value, base)


def _meta(value: Mapping[str, Any], name: str) -> str:
    meta = value.get("meta")
    said = meta.get(name) if isinstance(meta, dict) else None
    return said if isinstance(said, str) else ""


def is_own(kind: str) -> bool:
    """Return whether resources of this type belong to a patient."""
    return kind in OWN or is_patient_specific(kind)


def _is_patient(name: str) -> bool:
    return name.startswith(f"{PATIENT}/")


def is_json(raw: bytes) -> bool:
    """Return whether bytes are one complete JSON value."""
    try:
        msgspec.json.decode(raw, type=msgspec.Raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False
    return True


def newest(found: Iterable[Version]) -> dict[str, Version]:
    """Return the last version seen of each resource, by reference."""
    return {one.name: one for one in found}


def readable(raws: Iterable[bytes], base: str) -> tuple[list[Version], list[bytes]]:
    """Parse resources. Return the valid ones and the bytes of the invalid ones."""
    found, unread = [], []
    for raw in raws:
        try:
            found.append(version_of(raw, base))
        except Refused:
            unread.append(raw)
    return found, unread
