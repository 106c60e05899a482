"""The links between a chart's records: what each record names as its parts, and which records those names mean.

`web/client/record-links.ts` applies the same rules in the browser.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.content_ids import content_ids_in, is_content, is_listing, listing_id
from consilium.client.continuations import chain_from
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.crypto.listing_types import described_type
from consilium.client.crypto.part_tags import ORIGINAL_TITLE as ORIGINAL_TITLE
from consilium.client.documents.listings import parse_object
from consilium.client.operations.network.history import RecordLine
from consilium.formats.fhir.letters import original_of
from consilium.formats.fhir.values import objects

_FILE_URL: Final = re.compile(r"urn:(uuid|oid):.+|(.*/)?Binary/(?![0-9a-f]{32}\.)[^/]+")
_MENTIONED_URL: Final = re.compile(rf"{_FILE_URL.pattern}|(.*/)?Specimen/[^/]+")
_NARRATIVE_URL: Final = re.compile(r"""(?:src|href)=["']([^"']+)""")
_MEMBER_ELEMENTS: Final = {
    "DiagnosticReport": ("result", "media", "specimen"),
    "Observation": ("hasMember", "specimen"),
    "ServiceRequest": ("specimen",),
    "Specimen": ("parent",),
}
_LEDGER_ID: Final = re.compile(r"[A-Za-z]/([0-9a-f]{32})$")


class Links(NamedTuple):
    """A record's header, and the names of what it refers to. The default describes a file that is not a resource.

    Attributes:
        attachments: The URLs of its attached files.
        mentions: The URLs of the files and specimens that it only shows or refers to.
        results: The references to a report's results, a panel's members and their specimens.
        converted: The references to the records that were converted from an original.
        shortened: The name of the letter of which it is a shortened copy.
    """

    header: HeaderFields = HeaderFields("Binary", "", "application/octet-stream")
    attachments: Collection[str] = ()
    mentions: Collection[str] = ()
    results: Collection[str] = ()
    converted: Collection[str] = ()
    content_ids: Collection[bytes] = ()
    shortened: str = ""


def links_of(header: HeaderFields, payload: bytes) -> Links:
    """Return the links of a record, from its own payload or from that of its listing. This is CPU-heavy."""
    header = msgspec.structs.replace(header, resource_type=described_type(header))
    resource = parse_object(payload)
    if "resourceType" not in resource and isinstance(resource.get("listing"), dict):
        resource = resource["listing"]
    urls = _texts(resource, "reference", "valueUri", "valueUrl")
    urls += _NARRATIVE_URL.findall("".join(_texts(resource, "div")))
    is_original = header.resource_type == "DocumentReference" and ORIGINAL_TITLE in _texts(
        resource.get("content"), "title"
    )
    only_logs = is_original or header.resource_type in ("AuditEvent", "Provenance")
    members = [resource.get(name) for name in _MEMBER_ELEMENTS.get(header.resource_type, ())]
    return Links(
        header,
        set(filter(_FILE_URL.fullmatch, _unversioned(_texts(resource, "url")))),
        () if only_logs else set(filter(_MENTIONED_URL.fullmatch, _unversioned(urls))),
        _unversioned(_texts(members, "reference")),
        _unversioned(_texts(resource.get("context"), "reference")) if is_original else (),
        content_ids_in(payload),
        original_of(resource),
    )


def is_stored_part(record_id: bytes) -> bool:
    """Return whether an id is that of a listing or a content record. Neither has links of its own."""
    return is_content(record_id) or is_listing(record_id)


class ChartLinks:
    """A chart's records, including erased ones, and the links of those that have been read."""

    def __init__(self, lines: Iterable[RecordLine], patient: bytes = b"") -> None:
        self.lines = {line.record: line for line in lines if line.visible or line.erased}
        self.living_ids = frozenset(line.record for line in self.lines.values() if line.visible)
        self.links: dict[bytes, Links] = {}
        self._earlier_ids = {line.later: line.record for line in self.lines.values() if line.later}
        self._ids_by_name: defaultdict[tuple[bytes, str], set[bytes]] = defaultdict(set)
        self._uploads: defaultdict[bytes, set[bytes]] = defaultdict(set)
        for line in self.lines.values():
            if line.author == patient and not is_stored_part(line.record):
                self._uploads[line.bundle].add(line.record)

    def uploaded_with(self, record_id: bytes) -> set[bytes]:
        """Return the records that came from a document that the patient uploaded, such as a health card's doses."""
        upload_ids = self._uploads.get(self.lines[record_id].bundle, set())
        if record_id not in upload_ids or self.type_of(record_id) != "DocumentReference":
            return set()
        return {
            other for other in upload_ids if self.type_of(other) not in ("", "Binary", "DocumentReference")
        }

    def add(self, record_id: bytes, links: Links) -> None:
        """Store the links of a record that has been read."""
        self.links[record_id], header = links, links.header
        for name in (header.full_url, f"{header.resource_type}/{header.resource_id}"):
            self._ids_by_name[self.lines[record_id].author, name].add(record_id)

    def versions(self, record_ids: Iterable[bytes]) -> set[bytes]:
        """Return these records with their earlier and later versions."""
        version_ids, unvisited = set[bytes](), list[bytes | None](record_ids)
        while unvisited:
            if (record_id := unvisited.pop()) in self.lines and record_id and record_id not in version_ids:
                version_ids.add(record_id)
                unvisited += [self.lines[record_id].later, self._earlier_ids.get(record_id)]
        return version_ids

    def history(self, record_id: bytes) -> list[bytes]:
        """Return a record's versions, oldest first."""
        return sorted(
            self.versions([record_id]), key=lambda version: len(chain_from(version, self._earlier_ids))
        )

    def with_content(self, record_id: bytes) -> frozenset[bytes]:
        """Return a record's living versions with their content records and listings."""
        version_ids = self.versions([record_id])
        content_ids = (
            content for version in version_ids for content in self.links.get(version, Links()).content_ids
        )
        return self.living_ids & self.by_author_of(
            record_id, [*version_ids, *map(listing_id, version_ids), *content_ids]
        )

    def unread_ids(self) -> set[bytes]:
        """Return the living records whose links are unknown."""
        return {
            record_id for record_id in self.living_ids - self.links.keys() if not is_stored_part(record_id)
        }

    def by_author_of(self, record_id: bytes, other_ids: Iterable[bytes]) -> set[bytes]:
        """Return those of `other_ids` that have the same author as a record."""
        author = self.lines[record_id].author
        return {other for other in other_ids if other in self.lines and self.lines[other].author == author}

    def type_of(self, record_id: bytes) -> str:
        """Return a record's resource type, or an empty string if it has not been read."""
        return self.links[record_id].header.resource_type if record_id in self.links else ""

    def targets(self, record_id: bytes, name: str) -> set[bytes]:
        """Return the records that a name in a record can mean. A sender's names count only for the same author."""
        if (match := _LEDGER_ID.search(name)) and bytes.fromhex(match[1]) in self.lines:
            return {bytes.fromhex(match[1])}
        line, base = self.lines[record_id], self._base_of(record_id)
        target_ids = {
            target_id
            for full_name in (name, f"{base}/{name}")
            for target_id in self._ids_by_name.get((line.author, full_name), ())
            if ":" in name or not base or self._base_of(target_id) in ("", base)
        }
        return {target for target in target_ids if self.lines[target].bundle == line.bundle} or target_ids

    def files(self, record_id: bytes, url: str, other_type: str = "") -> set[bytes]:
        """Return the Binaries, and the records of `other_type`, that a URL in a record can mean."""
        types = ("Binary", "", other_type)
        return {target for target in self.targets(record_id, url) if self.type_of(target) in types}

    def _base_of(self, record_id: bytes) -> str:
        return "/".join(self.links[record_id].header.full_url.split("/")[:-2])


def _texts(value: Any, *keys: str) -> list[str]:
    members = (element.get(key) for element in objects(value) for key in keys)
    return [member for member in members if isinstance(member, str)]


def _unversioned(urls: Iterable[str]) -> set[str]:
    return {url.partition("/_history")[0] for url in urls}
