"""A resource as the server has it, as far as following needs it: what it is called, which version it is, whose it is.

The road checks everything else. What cannot even be read that far is told as `Unread`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

import msgspec

from consilium.formats.fhir import values
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.shared_resources import is_somebodys
from consilium.ingest.validation.bundle import RESOURCE_BYTES_MAX
from consilium.ingest.validation.references import ABOUT
from consilium.ledger.errors import Refused

IN_ERROR: Final = "entered-in-error"
PATIENT: Final = "Patient"
OWN: Final = frozenset({"Appointment", PATIENT, "Provenance", "SupplyRequest"})
"""A patient's too, though they do not say it in an element of their own."""
_STATUS: Final = ("status", "verificationStatus")
_REFERENCES_MAX: Final = 10_000
_resources: Final = msgspec.json.Decoder(dict[str, Any])


@dataclass(frozen=True)
class Version:
    """One version of a resource. `name` is `Type/id`, `raw` the very bytes that came, `value` what they say, and `base`
    the server's address: what is elsewhere by the same id is something else."""

    name: str
    raw: bytes = field(repr=False)
    value: Mapping[str, Any] = field(repr=False)
    base: str = ""

    @property
    def kind(self) -> str:
        """Its type."""
        return self.name.partition("/")[0]

    @property
    def updated(self) -> str:
        """When the server says that it came to be; empty where it does not say."""
        return _meta(self.value, "lastUpdated")

    @property
    def mark(self) -> str:
        """By which the version is known again; empty where the server numbers none."""
        numbered = f"{_meta(self.value, 'versionId')} {self.updated}"
        return numbered if numbered != " " else ""

    @property
    def is_error(self) -> bool:
        """Whether it says of itself that it never was true."""
        return any(IN_ERROR in values.code(self.value.get(name)) for name in _STATUS)

    @cached_property
    def links(self) -> tuple[str, ...]:
        """All on its own server that it refers to, as `Type/id`."""
        return tuple(dict.fromkeys(self._references(self.value)))[:_REFERENCES_MAX]

    @cached_property
    def patient(self) -> str:
        """Whose it is, as `Patient/id`; empty where it does not say that in so many words."""
        if self.kind == PATIENT:
            return self.name
        about = {one for name in ABOUT for one in self._references(self.value.get(name)) if _is_patient(one)}
        about = about or {one for one in self.links if _is_patient(one)}
        return next(iter(about)) if len(about) == 1 else ""

    @property
    def is_nobodys(self) -> bool:
        """Whether its type goes with what refers to it, as a practitioner does."""
        return not is_own(self.kind) and not self.patient

    @property
    def replaced_by(self) -> str:
        """Of a Patient that was merged into another one: that one."""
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
                # Of addresses only those of attachments lead to a resource.
                if found is not None and ("reference" in one or found.startswith("Binary/")):
                    yield found
                waiting.extend(one.values())
            elif isinstance(one, list):
                waiting.extend(one)


def name_of(reference: str, base: str) -> str | None:
    """What a reference on a server means there, as `Type/id`; None where it leads elsewhere."""
    plain = reference_names.plain(reference).removeprefix(f"{base}/")
    return reference_names.tail(plain) if "://" not in plain else None


def version_of(raw: bytes, base: str) -> Version:
    """Raises Refused `following.bad_answer` where it says neither type nor id."""
    if len(raw) > RESOURCE_BYTES_MAX:
        raise Refused("following.bad_answer", f"a resource has more than {RESOURCE_BYTES_MAX} bytes")
    try:
        value = _resources.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise Refused("following.bad_answer", "a resource is no JSON object") from None
    kind, identifier = value.get("resourceType"), value.get("id")
    name = f"{kind}/{identifier}"
    if not isinstance(kind, str) or not isinstance(identifier, str) or reference_names.tail(name) != name:
        raise Refused("following.bad_answer", "a resource has no type of FHIR R4, or no id")
    return Version(name, raw, value, base)


def _meta(value: Mapping[str, Any], name: str) -> str:
    meta = value.get("meta")
    said = meta.get(name) if isinstance(meta, dict) else None
    return said if isinstance(said, str) else ""


def is_own(kind: str) -> bool:
    """Whether resources of a type are some patient's."""
    return kind in OWN or is_somebodys(kind)


def _is_patient(name: str) -> bool:
    return name.startswith(f"{PATIENT}/")


def newest(found: Iterable[Version]) -> dict[str, Version]:
    """Each resource once, as it came last."""
    return {one.name: one for one in found}


def readable(raws: Iterable[bytes], base: str) -> tuple[list[Version], int]:
    """Those that can be read that far, and how many cannot."""
    found, unread = [], 0
    for raw in raws:
        try:
            found.append(version_of(raw, base))
        except Refused:
            unread += 1
    return found, unread
