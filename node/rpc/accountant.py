"""Serve a patient's accounting of disclosures from this node's events, after a committed consultation.

The ledger decides who may see the accounting, and records the consultation in it. This module responds only to the
requesting key, while the consultation's basis holds. A representative sees only the general category, because the
recipient of a sensitive record may reveal its subject. Other entries are returned as digests, so that the hash
chain can still be verified.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from consilium.client.operations.charts.disclosures import accounting_digest
from consilium.client.rpc.results import AccountingRow
from consilium.client.rpc.values import Cursor
from consilium.contracts.access import (
    access,
    accounting,
    disclosures,
)
from consilium.contracts.access.accounting import Line
from consilium.contracts.access.disclosures import Consultation
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.rpc.api import AccountingPage
from consilium.storage.chain import ChainStore, Place

EVENTS_PER_PAGE: Final = 1_000
"""The number of events examined per page. A page can therefore be empty without being the last."""


@dataclass(frozen=True, slots=True)
class Accountant:
    """Builds pages of a patient's accounting of disclosures. Methods block on disk I/O, so use a thread."""

    chain_id: bytes
    store: ChainStore
    clock_ms: Callable[[], int]

    def page(
        self, transaction: bytes, operation: int, signature: bytes, after: Cursor, limit: int
    ) -> AccountingPage:
        """Return the entries from at most `limit` events after a cursor, oldest first.

        `signature` is the requester's signature over `accounting_digest`. Raises Refused `accounting.unknown`,
        `accounting.bad_signature`, `accounting.denied`, `access.window_closed`, `identity.*`,
        `chain.before_snapshot`.
        """
        tip = self.store.tip
        certified = self.store.certified_state
        asked = disclosures.CONSULTATIONS.get(certified, transaction, access.operation_bytes(operation))
        if asked is None:
            raise Refused("accounting.unknown", f"{transaction.hex()} operation {operation}")
        if not verify(asked.key, accounting_digest(self.chain_id, transaction, operation), signature):
            raise Refused("accounting.bad_signature")
        state = self.store.state
        problem = disclosures.consultation_problem(state, asked, max(self.clock_ms(), tip.time_ms))
        if problem is not None:
            raise Refused(problem)
        found = self.store.events_of(
            asked.patient, Place(after.height, after.index), min(limit, EVENTS_PER_PAGE)
        )
        rows = [
            AccountingRow(line.number, place.height, *_shown(line, asked, state))
            for place, event in found
            if event.kind in accounting.KINDS
            for line in accounting.lines_of(event)
            # Custodians and readers are also subjects of other patients' events.
            if line.patient == asked.patient
        ]
        last = Cursor(found[-1][0].height, found[-1][0].index) if found else after
        return AccountingPage(tuple(rows), last, len(found) < min(limit, EVENTS_PER_PAGE))


def _shown(line: Line, asked: Consultation, state: StateReader) -> tuple[bytes, bytes | None]:
    """Return an entry's digest, and its bytes if the consultation's basis allows them to be seen."""
    digest = accounting.line_digest(line)
    if asked.basis == accounting.REPRESENTATIVE:
        places = [records.COMPARTMENTS.get(state, one) for one in accounting.compartments_of(line)]
        if not all(place is not None and place.general for place in places):
            return digest, None
    return digest, codec.encode(line)
