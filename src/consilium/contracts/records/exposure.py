"""Which compartments are exposed to an institution: those whose current secret it once held whole.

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
    """The institution that generated the secret of a compartment's epoch under a vote."""

    institution: fields.Who
    epoch: Annotated[records.EpochNumber, fields.EPOCH]


DEALERS: Final = Slot(keys.DEALER, (ID_BYTES,), Dealer, 32)


def accepts_records(state: StateReader, compartment: bytes, known: records.Compartment) -> bool:
    """Return whether a compartment's current epoch is open. A new epoch must not reopen an erased compartment."""
    is_erased = tombstones.patient_erased(state, known.patient)
    return not (is_erased or tombstones.epoch_erased(state, compartment, known.epoch))


def is_exposed(state: StateReader, compartment: bytes, institution: bytes, until_ms: int) -> bool:
    """Return whether a compartment's current epoch began by `until_ms`, and an institution held its whole secret."""
    known = records.COMPARTMENTS.get(state, compartment)
    epoch = (
        None if known is None else records.EPOCHS.get(state, compartment, records.epoch_bytes(known.epoch))
    )
    if known is None or epoch is None or epoch.begun_ms > until_ms:
        return False
    held_whole = _held_only_share(state, compartment, known.epoch, epoch, institution) or _generated(
        state, compartment, known, institution
    )
    return held_whole and accepts_records(state, compartment, known)


def _held_only_share(
    state: StateReader, compartment: bytes, number: int, epoch: records.Epoch, institution: bytes
) -> bool:
    """Return whether the institution is or was a custodian while the epoch's threshold was 1."""
    history = sharings.history(state, compartment, number)
    if institution not in (*epoch.custodians, *([] if history is None else history.former)):
        return False
    was_first = history is not None and history.first_threshold == 1 and institution not in history.added
    return epoch.threshold == 1 or was_first


def _generated(
    state: StateReader, compartment: bytes, known: records.Compartment, institution: bytes
) -> bool:
    """Return whether the institution generated the secret, under a vote or as the managing organisation."""
    dealer = DEALERS.get(state, compartment)
    if dealer is not None and dealer.epoch == known.epoch:
        return dealer.institution == institution
    is_manager = representation.account_of(state, known.patient).manager == institution
    return is_manager and OWN_KEYS.get(state, compartment) is None
