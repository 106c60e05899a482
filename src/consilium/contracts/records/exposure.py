"""Determine whether a compartment is *exposed* to an institution, meaning that it once held the complete current
secret.

Re-sharing cannot take such a secret back, so only a new epoch protects later records. An institution that holds one
share of several is not covered here, because re-sharing makes that share useless. Neither are the compartments of
managed wallets, which the ledger cannot recognise; their holder renews them with `keys.replace_patient`.
"""

from __future__ import annotations

from typing import Annotated, Final

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.contracts.people import representation
from consilium.contracts.records import records, sharings, tombstones
from consilium.contracts.records.rekeying import OWN_KEYS
from consilium.ledger import codec
from consilium.ledger.state import StateReader


class Dealer(codec.Wire, frozen=True):
    """The institution that generated the secret of a compartment's epoch, as authorised by a key renewal vote."""

    institution: fields.Who
    epoch: Annotated[records.EpochNumber, fields.EPOCH]


DEALERS: Final = Slot(keys.DEALER, (ID_BYTES,), Dealer, 32)


def accepts_records(
    state: StateReader, compartment_id: bytes, stored_compartment: records.Compartment
) -> bool:
    """Return whether a compartment's current epoch is open. A new epoch must not reopen an erased compartment."""
    is_erased = tombstones.patient_erased(state, stored_compartment.patient)
    return not (is_erased or tombstones.epoch_erased(state, compartment_id, stored_compartment.epoch))


def is_exposed(state: StateReader, compartment_id: bytes, institution: bytes, until_ms: int) -> bool:
    """Return whether an institution has held the complete secret of a compartment's current epoch.

    Only an epoch that began by `until_ms` counts.
    """
    stored_compartment = records.COMPARTMENTS.get(state, compartment_id)
    epoch = (
        None
        if stored_compartment is None
        else records.EPOCHS.get(state, compartment_id, records.epoch_bytes(stored_compartment.epoch))
    )
    if stored_compartment is None or epoch is None or epoch.begun_ms > until_ms:
        return False
    held_whole_secret = _held_only_share(
        state, compartment_id, stored_compartment.epoch, epoch, institution
    ) or _generated_secret(state, compartment_id, stored_compartment, institution)
    return held_whole_secret and accepts_records(state, compartment_id, stored_compartment)


def _held_only_share(
    state: StateReader, compartment_id: bytes, epoch_number: int, epoch: records.Epoch, institution: bytes
) -> bool:
    """Return whether the institution is or was a custodian of a compartment key while one share was enough
    to decrypt.
    """
    history = sharings.history(state, compartment_id, epoch_number)
    if institution not in (*epoch.custodians, *([] if history is None else history.former)):
        return False
    was_original_custodian = (
        history is not None and history.first_threshold == 1 and institution not in history.added
    )
    return epoch.threshold == 1 or was_original_custodian


def _generated_secret(
    state: StateReader, compartment_id: bytes, stored_compartment: records.Compartment, institution: bytes
) -> bool:
    """Return whether the institution generated a compartment's current secret key, after a key renewal vote or as the
    patient's managing organisation.
    """
    dealer = DEALERS.get(state, compartment_id)
    if dealer is not None and dealer.epoch == stored_compartment.epoch:
        return dealer.institution == institution
    is_manager = representation.account_of(state, stored_compartment.patient).manager == institution
    return is_manager and OWN_KEYS.get(state, compartment_id) is None
