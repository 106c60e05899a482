"""The right to write: an author needs a basis to write to a chart, but records without one are kept as unconfirmed.

Any institution with the role `author` may write to any chart. When a bundle is complete, the ledger stores the
first basis (reason) that applies: the patient requested it (`patient`); the author manages or represents the
patient (`representative`); it treats the patient, or did within a year (`treatment`); a party with a basis ordered
it (`order`); it declared an emergency within a year (`emergency`); or it enrolled the patient within a year, as
with a newborn, or at any time if the members have listed it as a provider (`birth`). Without a basis (`none`), the
bundle is still recorded but is *not confirmed*, and readers see it separately and last.

The patient or a representative is notified and can confirm or hide it. Neither changes who may read it.

Each institution's writes without a basis are counted per period of COUNTED_MS. Institutions that run validators can
vote to ban such writes for STOPPED_MS; writes with a basis are still accepted.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.network import ballot
from consilium.contracts.people import identity, representation
from consilium.contracts.people.attestation import institution_of
from consilium.contracts.records import records
from consilium.contracts.writing import reasons
from consilium.contracts.writing.reasons import Kind
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event, OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.validators import VALIDATORS_MAX, ValidatorSet
from consilium.ledger.weight import Weight

ORDER_MS_MAX: Final = 365 * 24 * 60 * 60 * 1000
COUNTED_MS: Final = 90 * 24 * 60 * 60 * 1000
STOPPED_MS: Final = 90 * 24 * 60 * 60 * 1000

Outcome = Literal["confirmed", "hidden"]
CONFIRMED: Final = "confirmed"
HIDDEN: Final = "hidden"

ReasonKind = Annotated[Kind, fields.WRITTEN]


class PlaceOrder(codec.Wire, frozen=True):
    """`writing.order`: the patient, or a party whose institution has its own basis, authorises the institution
    `author`, such as a laboratory or referral target, to write until `not_after`, at most ORDER_MS_MAX ahead. An order
    that rests only on another order cannot outlast it.
    """

    order: fields.Id
    patient: fields.Patient
    author: fields.Who
    not_after: fields.Instant


class Confirm(codec.Wire, frozen=True):
    """`writing.confirm`: the patient or a representative confirms a bundle that `author` wrote without a basis.

    Only the patient can change the patient's own decision.
    """

    author: fields.Who
    bundle: fields.Id


class Hide(codec.Wire, frozen=True):
    """`writing.hide`: the patient or a representative hides a bundle that was written without a basis.

    It leaves ordinary listings and is marked wherever it still appears, and its author is notified.
    """

    author: fields.Who
    bundle: fields.Id


class Stop(codec.Wire, frozen=True):
    """`writing.stop`: an institution that runs a validator votes to ban `author` from writing without a basis.

    If a quorum votes within one period of COUNTED_MS, the ban lasts STOPPED_MS.
    """

    author: fields.Who


class Written(codec.Wire, frozen=True):
    """A bundle's basis for writing, the practitioner who wrote it (if any), and whether it was later confirmed or
    hidden.
    """

    reason: ReasonKind
    ground: fields.Id | None
    practitioner: fields.Who | None
    written_ms: fields.Time
    outcome: Annotated[Outcome | None, fields.OUTCOME] = None
    decided_by: fields.Who | None = None

    @property
    def is_confirmed(self) -> bool:
        """Whether the author had a basis for writing or the patient confirmed the bundle."""
        return self.reason != reasons.NONE or self.outcome == CONFIRMED

    @property
    def is_hidden(self) -> bool:
        """Whether the patient or a representative hid the bundle."""
        return self.outcome == HIDDEN


class Unfounded(codec.Wire, frozen=True):
    """For one period of COUNTED_MS, the number of bundles that an institution wrote without a basis such as treatment
    or an order, and how many of those were confirmed or hidden.

    It also holds the votes for a ban and the end of any current ban.
    """

    period: fields.Count
    written: fields.Count
    confirmed: fields.Count
    hidden: fields.Count
    stopping: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=VALIDATORS_MAX), fields.BALLOT]
    stopped_until_ms: fields.Instant


class Recorded(codec.Wire, frozen=True):
    """The data of `writing.recorded`, and of `writing.unfounded`, which notifies the patient of a write without a
    basis.
    """

    bundle: fields.Id
    reason: ReasonKind
    ground: fields.Id | None
    practitioner: fields.Who | None


class Decided(codec.Wire, frozen=True):
    """The data of `writing.confirmed` and `writing.hidden`."""

    author: fields.Who
    bundle: fields.Id


class Stopped(codec.Wire, frozen=True):
    """The data of the `writing.stopped` event, which reports that an institution is banned from writing to charts
    without a basis.
    """

    stopped_until_ms: fields.Instant


WRITTEN: Final = Slot(keys.WRITTEN, (ID_BYTES, ID_BYTES), Written, 128)
"""Each bundle's basis for writing, keyed by author and bundle.

Bundles from before protocol version 3 have no entry.
"""
UNFOUNDED: Final = Slot(keys.UNFOUNDED, (ID_BYTES,), Unfounded, 8 * 1024)

ORDERED: Final = EventKind("writing.ordered", PlaceOrder)
RECORDED: Final = EventKind("writing.recorded", Recorded)
WITHOUT_REASON: Final = EventKind("writing.unfounded", Recorded)
CONFIRMED_BY: Final = EventKind("writing.confirmed", Decided)
HIDDEN_BY: Final = EventKind("writing.hidden", Decided)
STOPPED: Final = EventKind("writing.stopped", Stopped)


# --- queries ----------------------------------------------------------------------------------------------------------


def confirmation_rank(write_basis: Written | None) -> int:
    """Return a bundle's confirmation rank: 0 if it is confirmed or predates protocol version 3, 1 if it is unconfirmed,
    and 2 if the patient or a representative hid it.
    """
    if write_basis is None or write_basis.is_confirmed:
        return 0
    return 2 if write_basis.is_hidden else 1


def unfounded_of(state: StateReader, author: bytes, time_ms: int) -> Unfounded:
    """Return an institution's counts of writes without a basis in the period that contains `time_ms`."""
    counts = UNFOUNDED.get(state, author)
    period = time_ms // COUNTED_MS
    if counts is not None and counts.period == period:
        return counts
    return Unfounded(period, 0, 0, 0, [], 0 if counts is None else counts.stopped_until_ms)


def record_reason(bundle_id: bytes, patient: bytes, author: bytes, context: OperationContext) -> None:
    """Store why the author may write a just-completed bundle of records to the patient's chart. Raises Refused
    `writing.stopped`.
    """
    state, time_ms = context.state, context.time_ms
    write_basis, encoded_basis, subjects = state.recall(
        _write_basis_of, context.sender, author, patient, time_ms
    )
    state.put(keys.WRITTEN + author + bundle_id, encoded_basis)
    event_kind = RECORDED
    if write_basis.reason == reasons.NONE:
        event_kind = WITHOUT_REASON
        _count_unfounded(author, context)
    event_data = codec.encode(
        Recorded(bundle_id, write_basis.reason, write_basis.ground, write_basis.practitioner)
    )
    context.events.append(
        Event(event_kind.name, subjects, context.transaction, context.operation, time_ms, event_data)
    )


def _write_basis_of(
    state: StateReader, sender: bytes, author: bytes, patient: bytes, time_ms: int
) -> tuple[Written, bytes, list[bytes]]:
    """Return why a sender may write to a patient's chart in this block, the encoding of that value, and the subjects of
    the resulting event.
    """
    reason = reasons.reason_of(state, author, patient, time_ms)
    write_basis = Written(reason.kind, reason.ground, None if sender == author else sender, time_ms)
    return (
        write_basis,
        WRITTEN.encode(write_basis),
        [patient, author] if sender == author else [patient, author, sender],
    )


def _count_unfounded(author: bytes, context: OperationContext) -> None:
    counts = unfounded_of(context.state, author, context.time_ms)
    if context.time_ms < counts.stopped_until_ms:
        raise Refused(
            "writing.stopped", f"writing without a basis is banned until {counts.stopped_until_ms} ms"
        )
    UNFOUNDED.put(context.state, msgspec.structs.replace(counts, written=counts.written + 1), author)


# --- handlers -------------------------------------------------------------------------------------------------------


def _order(body: PlaceOrder, context: OperationContext) -> None:
    state, time_ms = context.state, context.time_ms
    representation.require_patient(state, body.patient)
    identity.require_role(state, body.author, identity.AUTHOR)
    if reasons.ORDERS.get(state, body.order) is not None:
        raise Refused("writing.id_taken", body.order.hex())
    if not time_ms < body.not_after <= time_ms + ORDER_MS_MAX:
        raise Refused(
            "writing.bad_period", f"an order must end in the future, at most {ORDER_MS_MAX} ms from now"
        )
    by_patient = _is_patient_or_representative(body.patient, context)
    if not by_patient:
        _require_may_order(body, context)
    order = reasons.Order(body.patient, body.author, context.sender, by_patient, body.not_after)
    reasons.ORDERS.put(state, order, body.order)
    ties = reasons.TIES.get(state, body.patient, body.author) or reasons.Ties()
    if body.not_after > reasons.order_end(state, ties.invitation if by_patient else ties.order):
        new_ties = {"invitation" if by_patient else "order": body.order}
        reasons.tie(state, body.patient, body.author, **new_ties)
    subjects = dict.fromkeys((body.patient, body.author, context.sender))
    ORDERED.emit(context, list(subjects), body)


def _is_patient_or_representative(patient: bytes, context: OperationContext) -> bool:
    """Return whether the sender is the patient, or is the patient's guardian or delegate."""
    capacity = representation.speaks_as(context, patient)
    return capacity in (representation.PATIENT, representation.GUARDIAN, representation.DELEGATE)


def _require_may_order(body: PlaceOrder, context: OperationContext) -> None:
    """Check that the sender's institution may itself write to the chart, and that an order that depends on another
    order does not outlast it.
    """
    ordering_institution = institution_of(context.state, context.sender)
    reason = reasons.NO_REASON
    if ordering_institution is not None:
        reason = reasons.reason_of(context.state, ordering_institution, body.patient, context.time_ms)
    if reason.kind == reasons.NONE:
        raise Refused("writing.no_reason", body.patient.hex())
    if reason.kind == "order" and body.not_after > reasons.order_end(context.state, reason.ground):
        raise Refused("writing.bad_period", "the order would outlast the order on which it is based")


def _confirm(body: Confirm, context: OperationContext) -> None:
    patient = _decide(body, CONFIRMED, context)
    subjects = dict.fromkeys((patient, body.author, context.sender))
    CONFIRMED_BY.emit(context, list(subjects), Decided(body.author, body.bundle))


def _hide(body: Hide, context: OperationContext) -> None:
    patient = _decide(body, HIDDEN, context)
    subjects = dict.fromkeys((patient, body.author, context.sender))
    HIDDEN_BY.emit(context, list(subjects), Decided(body.author, body.bundle))


def _decide(body: Confirm | Hide, outcome: Outcome, context: OperationContext) -> bytes:
    """Store the decision to confirm or hide a bundle of records that was written without a basis, and return the
    bundle's patient.
    """
    state = context.state
    write_basis = WRITTEN.get(state, body.author, body.bundle)
    bundle = records.BUNDLES.get(state, body.author, body.bundle)
    if write_basis is None or bundle is None:
        raise Refused("writing.unknown", body.bundle.hex())
    if representation.speaks_as(context, bundle.patient) is None:
        raise Refused("writing.not_yours", bundle.patient.hex())
    if write_basis.reason != reasons.NONE:
        raise Refused("writing.has_reason", write_basis.reason)
    if write_basis.outcome == outcome:
        raise Refused("writing.decided_already", outcome)
    if write_basis.decided_by == bundle.patient != context.sender:
        raise Refused("writing.patient_decided", body.bundle.hex())
    decided_basis = msgspec.structs.replace(write_basis, outcome=outcome, decided_by=context.sender)
    WRITTEN.put(state, decided_basis, body.author, body.bundle)
    counts = unfounded_of(state, body.author, context.time_ms)
    if write_basis.written_ms // COUNTED_MS == counts.period:
        updated_counts = msgspec.structs.replace(
            counts,
            confirmed=counts.confirmed + (outcome == CONFIRMED) - (write_basis.outcome == CONFIRMED),
            hidden=counts.hidden + (outcome == HIDDEN) - (write_basis.outcome == HIDDEN),
        )
        UNFOUNDED.put(state, updated_counts, body.author)
    return bundle.patient


def _stop(body: Stop, context: OperationContext) -> None:
    state, time_ms = context.state, context.time_ms
    validators = _validators(context)
    if all(validator.institution != context.sender for validator in validators.validators):
        raise Refused("governance.no_validator", context.sender.hex())
    identity.require_role(state, body.author, identity.AUTHOR)
    counts = unfounded_of(state, body.author, time_ms)
    if context.sender in counts.stopping:
        raise Refused("writing.decided_already", body.author.hex())
    current_voters = [
        voter
        for voter in counts.stopping
        if any(voter == validator.institution for validator in validators.validators)
    ]
    ban_voters = [*current_voters, context.sender]
    approving_votes = sum(1 for validator in validators.validators if validator.institution in ban_voters)
    if approving_votes < validators.quorum:
        UNFOUNDED.put(state, msgspec.structs.replace(counts, stopping=ban_voters), body.author)
        return
    until_ms = time_ms + STOPPED_MS
    banned_counts = msgspec.structs.replace(counts, stopping=[], stopped_until_ms=until_ms)
    UNFOUNDED.put(state, banned_counts, body.author)
    STOPPED.emit(context, [body.author], Stopped(until_ms))


def _validators(context: OperationContext) -> ValidatorSet:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    decided_set = ballot.VALIDATORS.get(context.state)
    return context.validators if decided_set is None else ValidatorSet(decided_set.validators)


CONTRACT: Final = Contract(
    name="writing",
    operations=(
        OperationSpec("writing.order", PlaceOrder, _order, quota=Quota.CARE),
        OperationSpec("writing.confirm", Confirm, _confirm, quota=Quota.NEVER_REFUSED),
        OperationSpec("writing.hide", Hide, _hide, quota=Quota.NEVER_REFUSED),
        OperationSpec(
            "writing.stop",
            Stop,
            _stop,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
    ),
    slots=(reasons.ORDERS, reasons.TIES, WRITTEN, UNFOUNDED),
    events=(ORDERED, RECORDED, WITHOUT_REASON, CONFIRMED_BY, HIDDEN_BY, STOPPED),
)
