"""Find the records that belong to others: their listings, their content records, and a document's Binaries.

`web/client/record-parts.ts` applies the same rules in the browser.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from consilium.client.content_ids import content_ids_in, is_content, is_listing, listing_id
from consilium.client.continuations import chain_from
from consilium.client.crypto.envelope import Context, HeaderFields
from consilium.client.crypto.listing_types import described_type
from consilium.client.crypto.records import open_as_author
from consilium.client.documents.listings import objects_in, parse_object
from consilium.client.operations.charts import charts
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.session import Session
from consilium.contracts.records.records import RECORDS
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_outage

_FILE_URL: Final = re.compile(r"urn:(uuid|oid):.+|(.*/)?Binary/(?![0-9a-f]{32}\.)[^/]+")
_NARRATIVE_URL: Final = re.compile(r"""(?:src|href)=["']([^"']+)""")


class ErasureParts(NamedTuple):
    """The parts that an erasure includes, the attached files that it leaves, and the records that were unreadable."""

    included: list[bytes]
    kept_files: tuple[bytes, ...] = ()
    unread_records: tuple[bytes, ...] = ()


class _Links(NamedTuple):
    """A record's names and what it refers to. The defaults describe a file that is too large to be a resource."""

    is_binary: bool = True
    full_url: str = ""
    local_name: str = ""
    attachments: Collection[str] = ()
    references: Collection[str] = ()
    content_ids: Collection[bytes] = ()


async def parts_of(
    session: Session, patient: bytes, record_ids: Collection[bytes], *, with_binaries: bool = True
) -> list[bytes]:
    """Return the parts of these records, including those that other records share.

    Only a record's content names its parts. It is read if its author has stored a large file in the chart.

    Args:
        session: The session of the patient, a representative or the author.
        patient: The patient's id.
        record_ids: The records, each of which stands for all its versions.
        with_binaries: Whether to include the Binaries to which their attachments refer.

    Returns:
        The ids of the parts that are not erased.

    Raises:
        Refused: `rpc.*` if a record cannot be read at present.
    """
    chart = _Chart(session, patient, await records_of(session.rpc, patient, with_parts=True))
    owner_ids = chart.possibly_large(chart.versions(record_ids))
    await chart.read(owner_ids)
    file_ids = (await chart.attached_files(owner_ids))[0] if with_binaries else set()
    return sorted((file_ids | chart.stored_parts(owner_ids | file_ids)).difference(record_ids))


async def parts_to_erase(session: Session, patient: bytes, record_ids: Collection[bytes]) -> ErasureParts:
    """Find what an erasure of these records includes. If one of them has a separate file, this reads the chart.

    Args:
        session: The session of the patient, a representative or the author.
        patient: The patient's id.
        record_ids: The records, each of which stands for all its versions.

    Returns:
        The parts. A file stays if another record refers to it, or if a record that was not read might.

    Raises:
        Refused: `rpc.*` if a record cannot be read at present.
    """
    chart = _Chart(session, patient, await records_of(session.rpc, patient, with_parts=True))
    owner_ids = chart.versions(record_ids)
    # A patient may still erase after her quota for reading is used up. A small file that stays remains in her chart,
    # but no client could find a large file's content again.
    chart.fails_without_quota = bool(chart.possibly_large(owner_ids))
    await chart.read(owner_ids)
    file_ids, doubtful_ids = await chart.attached_files(owner_ids)
    needed_ids: set[bytes] = set()
    for other_id in chart.lines.keys() - owner_ids - file_ids:
        if links := chart.links.get(other_id):
            needed_ids.update(
                *(chart.targets(other_id, url) for url in (*links.attachments, *links.references))
            )
        elif not _is_part(other_id):
            needed_ids.update(file_id for file_id in file_ids if chart.could_refer(other_id, file_id))
    erased_ids = owner_ids | (file_ids - chart.versions(needed_ids))
    # The ledger adds a file's later versions to the erasure.
    later_ids = {line.later for line in chart.lines.values()}
    return ErasureParts(
        sorted(((erased_ids - later_ids) | chart.stored_parts(erased_ids)) - owner_ids),
        tuple(sorted((file_ids | doubtful_ids) - erased_ids - later_ids)),
        tuple(sorted(filter(chart.has_unknown_files, erased_ids & chart.requested_ids))),
    )


class _Chart:
    """A chart's visible records, and the links of those that have been read."""

    def __init__(self, session: Session, patient: bytes, lines: Collection[RecordLine]) -> None:
        self._session, self._patient = session, patient
        self._ids_by_name: dict[str, set[bytes]] = {}
        self.lines = {line.record: line for line in lines if line.visible}
        self.links: dict[bytes, _Links] = {}
        self.requested_ids: set[bytes] = set()
        self.fails_without_quota = True

    def versions(self, record_ids: Collection[bytes]) -> set[bytes]:
        later_ids = {line.record: line.later for line in self.lines.values() if line.later is not None}
        earlier_ids = {later_id: record_id for record_id, later_id in later_ids.items()}
        return self.lines.keys() & {
            version
            for record_id in record_ids
            for links in (later_ids, earlier_ids)
            for version in chain_from(record_id, links)
        }

    def by_author_of(self, record_id: bytes, other_ids: Collection[bytes]) -> set[bytes]:
        author = self.lines[record_id].author
        return {other for other in other_ids if other in self.lines and self.lines[other].author == author}

    def possibly_large(self, record_ids: set[bytes]) -> set[bytes]:
        """Return the records whose author has stored a large file in the chart."""
        authors = {line.author for line in self.lines.values() if _is_part(line.record)}
        return {record_id for record_id in record_ids if self.lines[record_id].author in authors}

    def could_refer(self, record_id: bytes, file_id: bytes) -> bool:
        """Return whether an unread record could name a file. Other authors learn its id only when it is anchored."""
        record, file = self.lines[record_id], self.lines[file_id]
        return record.author == file.author or record.anchored_ms >= file.anchored_ms

    def has_unknown_files(self, record_id: bytes) -> bool:
        """Return whether a record is unreadable, or names a file that may be one of the unreadable records."""
        if record_id not in self.links:
            return True
        return not all(self.targets(record_id, url) for url in self.links[record_id].attachments) and bool(
            self.by_author_of(record_id, self.requested_ids - self.links.keys())
        )

    def stored_parts(self, owner_ids: set[bytes]) -> set[bytes]:
        """Return the listings and content records of these records."""
        return {
            part_id
            for owner_id in owner_ids
            for part_id in self.by_author_of(
                owner_id, [listing_id(owner_id), *self.links.get(owner_id, _Links()).content_ids]
            )
        }

    async def attached_files(self, owner_ids: set[bytes]) -> tuple[set[bytes], set[bytes]]:
        """Return the records' own Binaries, and those that are another author's, out of reach or named ambiguously."""
        own_ids, doubtful_ids = set[bytes](), set[bytes]()
        urls = [
            (owner, url) for owner in owner_ids & self.links.keys() for url in self.links[owner].attachments
        ]
        if urls:
            await self.read(self._within_reach(owner_ids))
        for owner_id, url in urls:
            if file_ids := self.versions(self.targets(owner_id, url)):
                is_own = file_ids == self.by_author_of(
                    owner_id, self.versions([min(file_ids)]) & self.requested_ids
                )
                (own_ids if is_own else doubtful_ids).update(file_ids)
        return own_ids, doubtful_ids

    def targets(self, record_id: bytes, url: str) -> set[bytes]:
        """Return the Binaries that a URL in a record can mean. A sender's names count only for the same author."""
        if (match := re.search(r"Binary/([0-9a-f]{32})$", url)) and bytes.fromhex(match[1]) in self.lines:
            target_ids = {bytes.fromhex(match[1])}
        else:
            base = _base_of(self.links[record_id].full_url)
            named_ids = {*self._ids_by_name.get(url, ()), *self._ids_by_name.get(f"{base}/{url}", ())}
            target_ids = {
                target_id
                for target_id in self.by_author_of(record_id, named_ids)
                if ":" in url or not base or _base_of(self.links[target_id].full_url) in ("", base)
            }
            bundle = self.lines[record_id].bundle
            target_ids = {
                target for target in target_ids if self.lines[target].bundle == bundle
            } or target_ids
        return {target_id for target_id in target_ids if self.links.get(target_id, _Links()).is_binary}

    def _within_reach(self, owner_ids: set[bytes]) -> set[bytes]:
        """Return all records for the patient, an author's own, or those in a representative's chosen categories."""
        if self._session.identity == self._patient:
            return set(self.lines)
        if all(self.lines[owner_id].author == self._session.identity for owner_id in owner_ids):
            return self.by_author_of(min(owner_ids), self.lines)
        compartments = {self.lines[owner_id].compartment for owner_id in owner_ids}
        return {line.record for line in self.lines.values() if {line.compartment, *line.also} <= compartments}

    async def read(self, record_ids: set[bytes]) -> None:
        """Read records or their listings. One that is denied or lost must not prevent an erasure."""
        owner_by_id = {
            min(self.by_author_of(record_id, [listing_id(record_id)]), default=record_id): record_id
            for record_id in sorted(record_ids - self.requested_ids)
            if not _is_part(record_id)
        }
        self.requested_ids.update(owner_by_id.values())
        if self._session.identity != self._patient and all(
            self.lines[record_id].author == self._session.identity for record_id in owner_by_id
        ):
            for record_id, owner_id in owner_by_id.items():
                try:
                    await self._read_as_author(record_id, owner_id)
                except Refused as refusal:
                    self._note_failure(owner_id, refusal)
            return
        try:
            async for part in charts.read_records(self._session, (), "PATRQT", list(owner_by_id)):
                for record in part.opened:
                    await self._note(owner_by_id[record.record], record.header.fields, record.payload)
                for withheld in part.withheld:
                    self._note_failure(owner_by_id.get(withheld.record or b""), withheld.refusal)
        except Refused as refusal:
            self._note_failure(None, refusal)

    async def _read_as_author(self, record_id: bytes, owner_id: bytes) -> None:
        session = self._session
        if entry := await session.state(RECORDS, record_id):
            context = Context(session.chain_id, record_id, entry.compartment, entry.epoch, entry.author)
            envelope = await session.rpc.get_envelope(entry.envelope)
            record = await asyncio.to_thread(open_as_author, envelope, context, session.wallet.point_secret)
            await self._note(owner_id, record.header.fields, record.payload)

    async def _note(self, record_id: bytes, header: HeaderFields, payload: bytes) -> None:
        self.links[record_id] = links = await asyncio.to_thread(_links_of, header, payload)
        for name in (links.full_url, links.local_name):
            self._ids_by_name.setdefault(name, set()).add(record_id)

    def _note_failure(self, record_id: bytes | None, refusal: Refused) -> None:
        # A quota must not prevent an erasure.
        if refusal.code in ("quota.member_full", "quota.patient_full"):
            if self.fails_without_quota:
                raise refusal
        # A lagging or failing custodian still has the record, so its parts must not be left out.
        elif is_outage(refusal) or refusal.code.startswith(("rpc.", "custodian.stale")):
            raise refusal
        if record_id and refusal.code == "vault.oversized":
            self.links[record_id] = _Links()


def _links_of(header: HeaderFields, payload: bytes) -> _Links:
    elements = list(objects_in(parse_object(payload)))

    def values_of(*keys: str) -> list[str]:
        return [str(element[key]) for element in elements for key in keys if key in element]

    def file_urls(urls: Iterable[str]) -> set[str]:
        return set(filter(_FILE_URL.fullmatch, (url.partition("/_history")[0] for url in urls)))

    references = values_of("reference", "valueUri", "valueUrl")
    references += _NARRATIVE_URL.findall("".join(values_of("div")))
    return _Links(
        header.resource_type == "Binary",
        header.full_url,
        f"{described_type(header)}/{header.resource_id}",
        file_urls(values_of("url")),
        () if header.resource_type in ("AuditEvent", "Provenance") else file_urls(references),
        content_ids_in(payload),
    )


def _base_of(full_url: str) -> str:
    return "/".join(full_url.split("/")[:-2])


def _is_part(record_id: bytes) -> bool:
    return is_content(record_id) or is_listing(record_id)
