"""Find the compartments that depend on an institution, before it leaves or is removed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from consilium.contracts.custody import placement, resharing
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.records import records
from consilium.contracts.records.keepers import KEEPERS
from consilium.ledger.validators import ValidatorSet
from consilium.node.stores import state_scan
from consilium.storage.chain import ChainStore


class Dependents(NamedTuple):
    """The epochs of which an institution is a custodian, and their patients.

    An epoch is unreadable without the institution if it has records, and its remaining custodians are fewer than
    its threshold. The counts assume that those custodians hold their shares.
    """

    epochs: int
    patients: int
    unreadable_epochs: int
    unreadable_patients: int


async def dependents(chain: ChainStore, institution: bytes, validators: ValidatorSet) -> Dependents:
    """Scan the state for the epochs that still name an institution as a custodian. Erased epochs do not count."""
    patients: set[bytes] = set()
    unreadable_patients: set[bytes] = set()

    def find_dependent_epochs(rows: Iterator[state_scan.Row]) -> Iterator[bool]:
        state = chain.state
        network = placement.membership(state, validators, chain.tip.time_ms)
        for _, key, value in rows:
            if key[:1] != keys.EPOCH or institution not in value:
                continue
            compartment, encoded_epoch = key[1 : 1 + ID_BYTES], key[1 + ID_BYTES :]
            epoch = resharing.live_epoch(state, compartment, int.from_bytes(encoded_epoch, "big"))
            compartment_state = records.COMPARTMENTS.get(state, compartment)
            if epoch is None or compartment_state is None or institution not in epoch.custodians:
                continue
            remaining_count = sum(
                custodian != institution and network.remains(custodian) for custodian in epoch.custodians
            )
            is_unreadable = (
                remaining_count < epoch.threshold
                and KEEPERS.get(state, compartment, encoded_epoch) is not None
            )
            patients.add(compartment_state.patient)
            if is_unreadable:
                unreadable_patients.add(compartment_state.patient)
            yield is_unreadable

    unreadable_flags = await state_scan.search(chain, find_dependent_epochs)
    return Dependents(len(unreadable_flags), len(patients), sum(unreadable_flags), len(unreadable_patients))
