"""Show a node's services the chain's state as it will be once the lost erasures are restored."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import msgspec

from consilium.contracts.custody import erasure_restoration as restoration
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import ERASED_COMPARTMENTS, LATER_RECORDS, Tombstones
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import Overlay, StateReader
from consilium.storage.chain import ChainStore


class StateWithErasures:
    """A live view of a state, in which the lost erasures are in force and have no holder to attest them.

    With `hides_keys`, an erased compartment's keys count as destroyed even if later records may need them.
    """

    def __init__(
        self, state: StateReader, erasures: Iterable[restoration.ExecutedErasure], *, hides_keys: bool = False
    ) -> None:
        self._state = state
        self._hides_keys = hides_keys
        self._erasures_by_key: dict[bytes, list[restoration.ExecutedErasure]] = {}
        for erasure in erasures:
            record_keys = map(records.RECORDS.key, erasure.entry.records or [])
            for key in (ERASURES.key(erasure.id), restoration.tombstone_key(erasure.entry), *record_keys):
                if key is not None:
                    self._erasures_by_key.setdefault(key, []).append(erasure)

    def get(self, key: bytes) -> bytes | None:
        """Implement `ledger.state.StateReader`."""
        if (erasures := self._erasures_by_key.get(key)) is None:
            return self._state.get(key)
        overlay = Overlay(self._state)
        for erasure in erasures:
            if not restoration.is_in_force(overlay, erasure):
                with suppress(Refused):  # The ledger refuses it too, which the node's status reports.
                    restoration.write_effects(overlay, erasure, [])
        value = overlay.get(key)
        if value is not None and self._hides_keys and key.startswith(ERASED_COMPARTMENTS.prefix):
            stones = [
                msgspec.structs.replace(
                    stone, spared=[name for name in stone.spared if name != LATER_RECORDS]
                )
                for stone in ERASED_COMPARTMENTS.decode(value).stones
            ]
            return codec.encode(Tombstones(stones))
        return value


class ChainWithErasures:
    """A `ChainStore` whose `state` includes the lost erasures. Its proofs, events and certified state do not."""

    def __init__(self, chain: ChainStore, *, hides_keys: bool = False) -> None:
        self._chain = chain
        self._hides_keys = hides_keys
        self.state: StateReader = chain.state

    def enforce(self, erasures: list[restoration.ExecutedErasure]) -> None:
        """Replace the lost erasures."""
        state = self._chain.state
        self.state = StateWithErasures(state, erasures, hides_keys=self._hides_keys) if erasures else state

    def __getattr__(self, name: str) -> Any:
        return getattr(self._chain, name)
