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
from consilium.ingest.validation.references import ABOUT
from consilium.ledger.errors import Refused

RESOURCE_BYTES_MAX: Final = 128 * 1024 * 1024
"""The limit for a resource with its inline files, which `large_files` stores separately."""
IN_ERROR: Final = "entered-in-error"
PATIENT: Final = "Patient"
OTHER_PATIENT_TYPES: Final = frozenset({"Appointment", PATIENT, "Provenance", "SupplyRequest"})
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
    def resource_type(self) -> str:
        """The resource type."""
        return self.name.partition("/")[0]

    @property
    def updated(self) -> str:
        """`meta.lastUpdated`, or empty if absent."""
        return _meta(self.value, "lastUpdated")

    @property
    def version_tag(self) -> str:
        """The version id and timestamp, or empty if the server provides neither."""
        id_and_time = f"{_meta(self.value, 'versionId')} {self.updated}"
        return id_and_time if id_and_time != " " else ""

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
        if self.resource_type == PATIENT:
            return self.name
        patient_references = {
            reference
            for name in ABOUT
            for reference in self._references(self.value.get(name))
            if _is_patient(reference)
        }
        patient_references = patient_references or {
            reference for reference in self.links if _is_patient(reference)
        }
        return next(iter(patient_references)) if len(patient_references) == 1 else ""

    @property
    def is_shared(self) -> bool:
        """Whether this is a shared resource, such as a Practitioner. It is submitted with the records that reference
        it.
        """
        return not belongs_to_patient(self.resource_type) and not self.patient

    @property
    def replaced_by(self) -> str:
        """The surviving Patient if this Patient was merged, or else empty."""
        links = self.value.get("link") if self.resource_type == PATIENT else None
        for link in links if isinstance(links, list) else []:
            if isinstance(link, dict) and link.get("type") == "replaced-by":
                return next(self._references(link.get("other")), "")
        return ""

    def _references(self, root: Any) -> Iterator[str]:
        pending_nodes = [root]
        while pending_nodes:
            node = pending_nodes.pop()
            if isinstance(node, dict):
                reference = node.get("reference", node.get("url"))
                name = name_of(reference, self.base) if isinstance(reference, str) else None
                # A `url` counts as a reference only if it points to a Binary.
                if name is not None and ("reference" in node or name.startswith("Binary/")):
                    yield name
                pending_nodes.extend(node.values())
            elif isinstance(node, list):
                pending_nodes.extend(node)


def name_of(reference: str, base: str) -> str | None:
    """Reduce a reference to `Type/id`, or return None if it points to another server."""
    relative_reference = reference_names.normalise_reference(reference).removeprefix(f"{base}/")
    return reference_names.tail(relative_reference) if "://" not in relative_reference else None


def version_of(raw: bytes, base: str) -> Version:
    """Parse a resource. Raises Refused `following.bad_answer` if it is oversized, malformed, or lacks a type or id."""
    if len(raw) > RESOURCE_BYTES_MAX:
        raise Refused("following.bad_answer", f"a resource has more than {RESOURCE_BYTES_MAX} bytes")
    try:
        resource = _resources.decode(raw)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise Refused("following.bad_answer", "a resource is not a JSON object") from None
    resource_type, identifier = resource.get("resourceType"), resource.get("id")
    name = f"{resource_type}/{identifier}"
    if (
        not isinstance(resource_type, str)
        or not isinstance(identifier, str)
        or reference_names.tail(name) != name
    ):
        raise Refused("following.bad_answer", "a resource lacks a FHIR R4 type or an id")
    return Version(name, raw, resource, base)


def _meta(resource: Mapping[str, Any], field_name: str) -> str:
    meta = resource.get("meta")
    meta_value = meta.get(field_name) if isinstance(meta, dict) else None
    return meta_value if isinstance(meta_value, str) else ""


def belongs_to_patient(resource_type: str) -> bool:
    """Return whether resources of this type belong to a patient."""
    return resource_type in OTHER_PATIENT_TYPES or is_patient_specific(resource_type)


def _is_patient(reference: str) -> bool:
    return reference.startswith(f"{PATIENT}/")


def is_json(raw: bytes) -> bool:
    """Return whether bytes are one complete JSON value."""
    try:
        msgspec.json.decode(raw, type=msgspec.Raw)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return False
    return True


def newest(versions: Iterable[Version]) -> dict[str, Version]:
    """Return the last version seen of each resource, by reference."""
    return {version.name: version for version in versions}


def parse_versions(raw_resources: Iterable[bytes], base: str) -> tuple[list[Version], list[bytes]]:
    """Parse resources. Return the valid ones and the bytes of the invalid ones."""
    versions, unreadable_resources = [], []
    for raw in raw_resources:
        try:
            versions.append(version_of(raw, base))
        except Refused:
            unreadable_resources.append(raw)
    return versions, unreadable_resources
