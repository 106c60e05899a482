"""Re-sharing: replace the sharing of compartment keys, while their public keys stay the same.

Custodians redistribute their shares off the chain (`client.crypto.redistribution`), because an encrypted share on
the chain could never be erased. The ledger commits the result if it has the placement that `placement.target`
prescribes, and if enough of its custodians have signed that they hold verified shares. Available from protocol
version 5.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.contracts.custody import placement
from consilium.contracts.kernel import fields, key_uses
from consilium.contracts.kernel.operation import Contract, OperationSpec, Quota
from consilium.contracts.network import ballot
from consilium.contracts.network.replication import Placement
from consilium.contracts.people import departures, identity, online_keys
from consilium.contracts.records import records, sharings, tombstones
from consilium.contracts.records.keepers import KEEPERS, KEEPERS_MAX, Keepers
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, is_group_point, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.weight import Weight

EPOCHS_MAX: Final = 128
"""The maximum number of compartment keys (epochs) that one `custody.reshare` operation re-shares."""
REPEAT_PAUSE_MS: Final = 30_000
"""How long a custodian must wait before it refreshes the same epoch twice in a row.

Without the pause, it could keep making the other custodians' attempts obsolete.
"""

_CONFIRMATION: Final = Tag("consilium/resharing-confirmation/1")


class NewSharing(codec.Wire, frozen=True):
    """The Feldman commitments for the next set of shares of a compartment key. `generation` is that set's number."""

    compartment: fields.Compartment
    epoch: Annotated[records.EpochNumber, fields.EPOCH]
    generation: fields.Count
    commitments: Annotated[records.Commitments, fields.SHARING]


class Terms(codec.Wire, frozen=True):
    """The parameters that are common to all compartment keys (epochs) in one redistribution of key shares.

    `passed_over` names a member that did not cooperate, so that the next one becomes a custodian in its place. The
    ledger rejects the re-sharing from `expires_ms` on, so custodians can then delete its shares.
    """

    custodians: Annotated[records.Custodians, fields.CUSTODIANS]
    passed_over: Annotated[codec.Bytes16 | None, fields.WHO]
    expires_ms: fields.Instant


class Confirmation(codec.Wire, frozen=True):
    """A custodian's signature over `confirmation_digest`, which says that it has stored its verified new shares."""

    custodian: fields.Who
    key: fields.SigningKey
    signature: fields.Proof


class Reshare(codec.Wire, frozen=True):
    """`custody.reshare`: a custodian commits new sharings of up to EPOCHS_MAX epochs. Nodes send this automatically.

    It needs the confirmations of one more new custodian than the threshold, or of all if there are no more. An epoch
    that has been erased, re-shared or assigned elsewhere in the meantime is skipped.
    """

    terms: Annotated[Terms, fields.PARTS]
    sharings: Annotated[list[NewSharing], msgspec.Meta(min_length=1, max_length=EPOCHS_MAX), fields.PARTS]
    confirmations: Annotated[
        list[Confirmation], msgspec.Meta(max_length=records.CUSTODIANS_MAX), fields.PARTS
    ]


class Leave(codec.Wire, frozen=True):
    """`custody.leave`: an institution announces that it leaves the network, or withdraws that announcement.

    While it is leaving, its compartments move to other members, and it is not chosen for new ones.
    """

    is_leaving: Annotated[bool, fields.CLOSED]


class NoteRemoval(codec.Wire, frozen=True):
    """`custody.note_removal`: an institution reports that the removed validator `key` was its institution's last one.

    That institution's compartments then move to other members. Nodes send this automatically.
    """

    key: fields.ValidatorKey


def confirmation_digest(chain_id: bytes, terms: Terms, new_sharings: Sequence[NewSharing]) -> Digest:
    """Return the digest that a custodian signs to confirm that it holds its new shares of these compartment keys."""
    return _CONFIRMATION.digest(codec.encode((chain_id, terms, list(new_sharings))))


def live_epoch(state: StateReader, compartment_id: bytes, epoch_number: int) -> records.Epoch | None:
    """Return an epoch if its key shares are still needed, because it is the current epoch or has records.

    Return None if the epoch is unknown, erased, or ended without records.
    """
    stored_compartment = records.COMPARTMENTS.get(state, compartment_id)
    if stored_compartment is None or tombstones.shares_erased(
        state, stored_compartment.patient, compartment_id, epoch_number
    ):
        return None
    epoch_key = records.epoch_bytes(epoch_number)
    if epoch_number != stored_compartment.epoch and KEEPERS.get(state, compartment_id, epoch_key) is None:
        return None
    return records.EPOCHS.get(state, compartment_id, epoch_key)


def is_prescribed(epoch: records.Epoch, terms: Terms, threshold: int, network: placement.Membership) -> bool:
    """Return whether a re-sharing has the custodians and threshold that the placement rules require for this epoch."""
    passed_over = () if terms.passed_over is None else (terms.passed_over,)
    return placement.target(epoch, network, passed_over) == Placement(tuple(terms.custodians), threshold)


def is_unnoted_removal(state: StateReader, validator_key: bytes, network: placement.Membership) -> bool:
    """Return whether a validator key's removal still has to be reported with `custody.note_removal`."""
    retired_validator = ballot.RETIRED.get(state, validator_key)
    if retired_validator is None or retired_validator.institution in network.operators:
        return False
    return not departures.departure(state, retired_validator.institution).is_removed


def _reshare(body: Reshare, context: OperationContext) -> None:
    if context.time_ms >= body.terms.expires_ms:
        raise Refused("custody.expired", f"the re-sharing expired at {body.terms.expires_ms} ms")
    confirmed_count, network = _count_confirmations(body, context), _membership(context)
    applied_count = 0
    for new_sharing in body.sharings:
        required_count = placement.confirmations_needed(
            Placement(tuple(body.terms.custodians), len(new_sharing.commitments))
        )
        if confirmed_count < required_count:
            raise Refused(
                "custody.unconfirmed",
                f"{confirmed_count} of the {required_count} required custodians confirmed",
            )
        epoch = live_epoch(context.state, new_sharing.compartment, new_sharing.epoch)
        if epoch is not None and _is_due(new_sharing, epoch, body.terms, network, context):
            _apply_sharing(new_sharing, epoch, body.terms.custodians, context)
            applied_count += 1
    if not applied_count:
        raise Refused(
            "custody.not_due", f"none of the {len(body.sharings)} epochs can be re-shared on these terms"
        )


def _count_confirmations(body: Reshare, context: OperationContext) -> int:
    """Verify the confirmations, and return the number of custodians that gave one."""
    digest = confirmation_digest(context.chain_id, body.terms, body.sharings)
    for confirmation in body.confirmations:
        error_code = online_keys.key_standing(
            context.state, confirmation.custodian, confirmation.key, context.time_ms, key_uses.CUSTODY
        )
        if (
            confirmation.custodian not in body.terms.custodians
            or error_code
            or not verify(confirmation.key, digest, confirmation.signature)
        ):
            raise Refused(
                "custody.unconfirmed", f"the confirmation of {confirmation.custodian.hex()} is invalid"
            )
    return len({confirmation.custodian for confirmation in body.confirmations})


def earliest_ms(
    last_sharing: sharings.Sharing | None, epoch: records.Epoch, sender: bytes, custodians: Sequence[bytes]
) -> int:
    """Return the earliest ledger time at which `sender` may re-share an epoch among these custodians."""
    if last_sharing is None or last_sharing.sender != sender or list(custodians) != epoch.custodians:
        return 0
    return last_sharing.shared_ms + REPEAT_PAUSE_MS


def _is_due(
    new_sharing: NewSharing,
    epoch: records.Epoch,
    terms: Terms,
    network: placement.Membership,
    context: OperationContext,
) -> bool:
    last_sharing = sharings.history(context.state, new_sharing.compartment, new_sharing.epoch)
    if (
        context.sender not in epoch.custodians
        or new_sharing.generation != (0 if last_sharing is None else last_sharing.generation) + 1
    ):
        return False
    if context.time_ms < earliest_ms(last_sharing, epoch, context.sender, terms.custodians):
        return False
    return is_prescribed(epoch, terms, len(new_sharing.commitments), network)


def _apply_sharing(
    new_sharing: NewSharing, epoch: records.Epoch, custodians: list[bytes], context: OperationContext
) -> None:
    if new_sharing.commitments[0] != epoch.point or not all(map(is_group_point, new_sharing.commitments[1:])):
        raise Refused("custody.key_changed", new_sharing.compartment.hex())
    state, epoch_key = context.state, records.epoch_bytes(new_sharing.epoch)
    original_sharing = sharings.Sharing(0, context.sender, epoch.begun_ms, epoch.threshold, [], [])
    last_sharing = sharings.history(state, new_sharing.compartment, new_sharing.epoch) or original_sharing
    added_custodians = [custodian for custodian in custodians if custodian not in epoch.custodians]
    former_custodians = [
        custodian
        for custodian in dict.fromkeys([*last_sharing.former, *epoch.custodians])
        if custodian not in custodians
    ]
    all_added_custodians = list(dict.fromkeys([*last_sharing.added, *added_custodians]))
    if max(len(former_custodians), len(all_added_custodians)) > sharings.HISTORY_MAX:
        raise Refused("records.too_many_keepers", f"the limit is {sharings.HISTORY_MAX} former custodians")
    reshared_epoch = records.Epoch(new_sharing.commitments, custodians, epoch.begun_ms)
    records.EPOCHS.put(state, reshared_epoch, new_sharing.compartment, epoch_key)
    history = sharings.Sharing(
        new_sharing.generation,
        context.sender,
        context.time_ms,
        last_sharing.first_threshold,
        former_custodians,
        all_added_custodians,
    )
    sharings.SHARINGS.put(state, history, new_sharing.compartment, epoch_key)
    compartment = records.COMPARTMENTS.get(state, new_sharing.compartment)
    if compartment is None:
        raise Refused("records.unknown_compartment", new_sharing.compartment.hex())
    if added_custodians and KEEPERS.get(state, new_sharing.compartment, epoch_key) is not None:
        holders = list(
            dict.fromkeys([*sharings.added_custodians(state, compartment.patient), *added_custodians])
        )
        if len(holders) > KEEPERS_MAX:
            raise Refused("records.too_many_keepers", f"the limit is {KEEPERS_MAX} added custodians")
        sharings.ADDED_FOR.put(state, Keepers(holders), compartment.patient)
    event = sharings.Reshared(
        new_sharing.compartment, new_sharing.epoch, new_sharing.generation, added_custodians
    )
    sharings.RESHARED.emit(context, [compartment.patient], event)


def _leave(body: Leave, context: OperationContext) -> None:
    if identity.require_lasting_key(context).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())
    departure = departures.departure(context.state, context.sender)
    if departure.is_leaving != body.is_leaving:
        _store_departure(
            context.sender, msgspec.structs.replace(departure, is_leaving=body.is_leaving), context
        )


def _note_removal(body: NoteRemoval, context: OperationContext) -> None:
    retired_validator = ballot.RETIRED.get(context.state, body.key)
    if retired_validator is None or not is_unnoted_removal(context.state, body.key, _membership(context)):
        raise Refused("custody.not_removed", body.key.hex())
    departure = departures.departure(context.state, retired_validator.institution)
    _store_departure(
        retired_validator.institution, msgspec.structs.replace(departure, is_removed=True), context
    )


def _store_departure(institution: bytes, departure: departures.Departure, context: OperationContext) -> None:
    departures.DEPARTURES.put(context.state, departure, institution)
    departures.CHANGED.emit(context, [institution], departure)


def _membership(context: OperationContext) -> placement.Membership:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    return placement.membership(context.state, context.validators, context.time_ms)


CONTRACT: Final = Contract(
    name="custody",
    operations=(
        OperationSpec(
            "custody.reshare", Reshare, _reshare, weight=Weight(fixed=1_000, each=60), quota=Quota.CARE
        ),
        OperationSpec("custody.leave", Leave, _leave, quota=Quota.NEVER_REFUSED),
        OperationSpec(
            "custody.note_removal",
            NoteRemoval,
            _note_removal,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
    ),
    slots=(sharings.SHARINGS, sharings.ADDED_FOR, departures.DEPARTURES),
    events=(sharings.RESHARED, departures.CHANGED),
)
