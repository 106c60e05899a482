"""Read the links of the institution's own records from the node's state and vault. Every method blocks."""

from __future__ import annotations

from collections.abc import Mapping

from consilium.client.content_ids import listing_id
from consilium.client.crypto.envelope import Context, HeaderFields
from consilium.client.crypto.records import open_as_author
from consilium.client.operations.charts.record_links import ChartLinks, Links, links_of
from consilium.client.operations.network.history import RecordLine
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.custody.replaced_records import later_version
from consilium.runtime.transient_errors import is_outage
from consilium.storage.chain import ChainStore
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.port import EnvelopeStore


class OwnCharts:
    """Decrypts the institution's own records, and keeps nothing but their links."""

    def __init__(self, wallet: Wallet, chain: ChainStore, index: AnchorIndex, vault: EnvelopeStore) -> None:
        self._wallet, self._chain, self._vault = wallet, chain, vault
        self._ledger = LedgerReader(chain, index)

    def lines(self, patient: bytes) -> list[RecordLine]:
        """Return all records of a chart, by any author."""
        state, lines = self._chain.state, []
        patient_entry = records.PATIENTS.get(state, patient)
        for compartment in patient_entry.compartments if patient_entry is not None else ():
            for record_id in self._ledger.records_in(patient, compartment):
                record, is_erased = records.known_record(state, record_id)
                if record is not None:
                    place = (record.compartment, record.bundle, 0, 0, record.author, record.anchored_ms, b"")
                    lines.append(
                        RecordLine(
                            record_id,
                            *place,
                            not is_erased,
                            is_erased,
                            later=later_version(state, record_id),
                            also=tuple(record.also),
                        )
                    )
        return lines

    def read(self, chart: ChartLinks) -> None:
        """Add the links of the institution's living records to a chart. Raises Refused in an outage."""
        for record_id in chart.unread_ids():
            if (links := self.links(record_id, {})) is not None:
                chart.add(record_id, links)

    def links(self, record_id: bytes, erased_digests: Mapping[bytes, bytes]) -> Links | None:
        """Return a record's links, or None if the institution cannot read it. The state lacks erased digests."""
        for source_id in (listing_id(record_id), record_id):
            record = records.RECORDS.get(self._chain.state, source_id)
            if record is None or record.author != self._wallet.identity:
                continue
            context = Context(
                self._chain.chain_id, source_id, record.compartment, record.epoch, record.author
            )
            try:
                if (envelope := self._vault.get(erased_digests.get(source_id, record.envelope))) is None:
                    continue
                opened = open_as_author(envelope, context, self._wallet.point_secret)
            except Refused as refusal:
                if is_outage(refusal):
                    raise
                if refusal.code == "vault.oversized":
                    return Links()
                continue
            fields = opened.header.fields
            names = HeaderFields(fields.resource_type, fields.resource_id, fields.media_type, fields.full_url)
            return links_of(names, opened.payload)
        return None
