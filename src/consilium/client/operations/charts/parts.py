"""Read as much of a chart as is needed to find what belongs to some of its records.

`family.py` has the rules, and `web/client/record-parts.ts` reads the same records in the browser.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from functools import partial

from consilium.client.content_ids import listing_id
from consilium.client.crypto.envelope import Context, HeaderFields
from consilium.client.crypto.records import open_as_author
from consilium.client.operations.charts import charts
from consilium.client.operations.charts.family import Family
from consilium.client.operations.charts.record_links import ChartLinks, Links, is_stored_part, links_of
from consilium.client.operations.network.history import in_parts, records_of
from consilium.client.session import Session
from consilium.contracts.records.records import RECORDS
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_outage


async def family_of(
    session: Session,
    patient: bytes,
    record_ids: Collection[bytes],
    *,
    leftover_ids: Collection[bytes] = (),
    only_content: bool = False,
) -> Family:
    """Find everything that belongs to some records. This decrypts much of the chart, so keep it off the read path.

    The patient reads any of her records, an author its own, and a representative those in the same categories.

    Args:
        session: The session of the patient, a representative or the author.
        patient: The patient's id.
        record_ids: The records, each of which stands for all its versions.
        leftover_ids: The known parts of erased records.
        only_content: Whether to look only for content records and listings, which most charts do not have.

    Returns:
        The family. A record that is denied or lost counts as unread.

    Raises:
        Refused: `rpc.*` if a record cannot be read at present.
    """
    chart = ChartLinks(await records_of(session.rpc, patient, with_parts=True), patient)
    named_ids = chart.versions([*record_ids, *leftover_ids])
    authors = {chart.lines[record_id].author for record_id in named_ids}
    authored_ids = {record_id for record_id in chart.living_ids if chart.lines[record_id].author in authors}
    reader = _Reader(session, patient, chart, named_ids, any(map(is_stored_part, authored_ids)))
    if reader.has_stored_parts or not only_content:
        await reader.read(named_ids)
    has_erased = not named_ids <= chart.living_ids and reader.has_stored_parts
    if not only_content or has_erased or any(links.content_ids for links in chart.links.values()):
        await reader.read(authored_ids)
    family = await asyncio.to_thread(Family, chart, record_ids, leftover_ids)
    # Only a file or a result can be shared with another author's record.
    if (family.files or family.results) and not only_content and await reader.read(chart.living_ids):
        family = await asyncio.to_thread(Family, chart, record_ids, leftover_ids)
    return family


async def parts_of(
    session: Session, patient: bytes, record_ids: Collection[bytes], *, with_binaries: bool = True
) -> list[bytes]:
    """Return the files, listings and content records of these records, including those that other records share.

    `family_of` also finds their results and originals.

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
    family = await family_of(session, patient, record_ids, only_content=not with_binaries)
    return sorted(family.content.union(family.files if with_binaries else ()).difference(record_ids))


class _Reader:
    """Adds the links of the records that a session may read to a chart."""

    def __init__(
        self,
        session: Session,
        patient: bytes,
        chart: ChartLinks,
        named_ids: set[bytes],
        has_stored_parts: bool,
    ) -> None:
        self._session, self._chart, self.has_stored_parts = session, chart, has_stored_parts
        self._is_patient = session.identity == patient
        named_lines = [chart.lines[record_id] for record_id in named_ids]
        self._is_author = session.identity != patient and all(
            line.author == session.identity for line in named_lines
        )
        compartments = {line.compartment for line in named_lines}
        self._unrequested_ids = {
            line.record
            for line in map(chart.lines.__getitem__, chart.unread_ids())
            if session.identity == patient
            or (
                line.author == session.identity
                if self._is_author
                else {line.compartment, *line.also} <= compartments
            )
        }

    async def read(self, record_ids: Collection[bytes]) -> bool:
        """Read records or their listings, and return whether any was new. A denied or lost one is skipped."""
        chart = self._chart
        owner_by_id = {
            min(
                chart.living_ids & chart.by_author_of(owner_id, [listing_id(owner_id)]), default=owner_id
            ): owner_id
            for owner_id in sorted(self._unrequested_ids.intersection(record_ids))
        }
        self._unrequested_ids.difference_update(record_ids)
        if self._is_author:
            await in_parts(list(owner_by_id), partial(self._read_as_author, owner_by_id))
            return bool(owner_by_id)
        slices = (
            charts.read_own_records(self._session, [chart.lines[record_id] for record_id in owner_by_id])
            if self._is_patient
            else charts.read_records(self._session, (), "PATRQT", list(owner_by_id))
        )
        try:
            async for part in slices:
                for record in part.opened:
                    if owner_id := owner_by_id.get(record.record):
                        await self._note(owner_id, record.header.fields, record.payload)
                for withheld in part.withheld:
                    self._note_failure(owner_by_id.get(withheld.record or b""), withheld.refusal)
        except Refused as refusal:
            self._note_failure(None, refusal)
        return bool(owner_by_id)

    async def _read_as_author(self, owner_by_id: dict[bytes, bytes], record_id: bytes) -> None:
        session = self._session
        try:
            if entry := await session.state(RECORDS, record_id):
                context = Context(session.chain_id, record_id, entry.compartment, entry.epoch, entry.author)
                envelope = await session.rpc.get_envelope(entry.envelope)
                record = await asyncio.to_thread(
                    open_as_author, envelope, context, session.wallet.point_secret
                )
                await self._note(owner_by_id[record_id], record.header.fields, record.payload)
        except Refused as refusal:
            self._note_failure(owner_by_id[record_id], refusal)

    async def _note(self, record_id: bytes, header: HeaderFields, payload: bytes) -> None:
        self._chart.add(record_id, await asyncio.to_thread(links_of, header, payload))

    def _note_failure(self, record_id: bytes | None, refusal: Refused) -> None:
        # A patient may still erase after her quota for reading is used up, unless that would hide a large file.
        if refusal.code in ("quota.member_full", "quota.patient_full"):
            if self.has_stored_parts:
                raise refusal
        # A lagging or failing custodian still has the record, so its parts must not be left out.
        elif is_outage(refusal) or refusal.code.startswith(("rpc.", "custodian.stale")):
            raise refusal
        if record_id and refusal.code == "vault.oversized":
            self._chart.add(record_id, Links())
