"""Withhold the parts of an erased record while their follow-up waits for the end of its contest period."""

from __future__ import annotations

from typing import Final

from consilium.client import follow_ups
from consilium.contracts.erasure.erasure_types import ERASURES, Erasure
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.state import StateReader
from consilium.storage import schema
from consilium.storage.chain import ChainStore
from consilium.storage.kv import KeyValue
from consilium.storage.vault.erasure_work import ErasureWork

OVERDUE_MS_MAX: Final = 7 * DAY_MS
"""A follow-up that its author has not carried out withholds nothing after this time. A new record may need its file."""


class WithheldParts:
    """The records that a custodian releases only to their patient. She can still read them, and contest."""

    def __init__(self, chain: ChainStore, store: KeyValue) -> None:
        self._chain = chain
        self._rows = ErasureWork(store, schema.ERASURE_WITHHELD)
        self._follow_up_ids: dict[bytes, bytes] = {}
        for follow_up_id in self._rows.ids():
            follow_up = self._waiting(chain.state, follow_up_id)
            if follow_up is None:  # A restart is the only clean-up that these few rows need.
                self._rows.put(follow_up_id, None)
            else:
                self._follow_up_ids |= dict.fromkeys(follow_up.records or (), follow_up_id)

    def note_request(self, erasure_id: bytes) -> Erasure | None:
        """Withhold a request's records, and return it, if it is an author's follow-up of an erasure. This blocks."""
        state = self._chain.state
        if (follow_up := self._waiting(state, erasure_id)) is None or follow_up.basis != follow_ups.CERTAIN:
            return None
        parent = follow_ups.parent_of(state, erasure_id, follow_up)
        if parent is None or follow_up.requested_by not in parent.holders:
            return None
        self._rows.put(erasure_id, b"")
        self._follow_up_ids |= dict.fromkeys(follow_up.records or (), erasure_id)
        return follow_up

    def is_withheld(self, state: StateReader, record_id: bytes, reader: bytes) -> bool:
        """Return whether a reader must not get a record. For any other record, this costs one dictionary lookup."""
        follow_up_id = self._follow_up_ids.get(record_id)
        follow_up = None if follow_up_id is None else self._waiting(state, follow_up_id)
        return follow_up is not None and reader != follow_up.patient

    def _waiting(self, state: StateReader, follow_up_id: bytes) -> Erasure | None:
        follow_up = ERASURES.get(state, follow_up_id)
        if follow_up is None or follow_up.outcome != "pending":
            return None
        return follow_up if self._chain.tip.time_ms < follow_up.due_ms + OVERDUE_MS_MAX else None
