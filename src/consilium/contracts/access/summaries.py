"""Emergency summaries: data that an institution may decrypt without a quorum, with a log that is reported afterwards.

This is the only access that needs no prior ledger decision, so the network must enable it (`emergency_summaries`)
and each patient may opt out. The patient or a representative encrypts a summary to an institution's *emergency
key*, whose secret is shared so that two practitioners are needed to decrypt. The chain holds the summary's anchor,
as for a record.

Offline access is first written to the institution's log, as a hash-chained entry signed by both practitioners and
the institution. The entries are reported in order once blocks resume. The contract never rejects an entry for
misconduct, because that would hide it. An entry is *sound* if two different holders signed it with the keys bound
to their licences. An unsound entry is attributed only to the institution, because the people it names may not have
signed.

Each access becomes a finished emergency whose id is the first 16 bytes of the entry's hash. It needs a review by
another institution and appears in the patient's accounting.

docs/adr/0031-offline-emergency-summaries.md describes what this does not prevent.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.access import (
    accounting,
    emergency,
)
from consilium.contracts.kernel import (
    fields,
    keys,
    settings,
)
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.people import (
    credentials,
    identity,
    preferences,
    representation,
)
from consilium.contracts.records.keepers import note_patient_keeper
from consilium.contracts.records.tombstones import patient_erased
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, is_group_point, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

OPENING_VERSION: Final = 1
HOLDERS_MAX: Final = 16
PERSONS_MIN: Final = 2
"""The minimum number of practitioners needed to open a summary."""
FIRST: Final = bytes(32)
"""The `previous` hash of a log's first entry."""

_REQUEST: Final = Tag("consilium/summary-request/1")
_ENTRY: Final = Tag("consilium/summary-opening/1")

Points = Annotated[list[codec.Bytes32], msgspec.Meta(min_length=PERSONS_MIN, max_length=HOLDERS_MAX)]
Holders = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=PERSONS_MIN, max_length=HOLDERS_MAX)]


# --- bodies and event data ------------------------------------------------------------------------------------------


class SetSummaryKey(codec.Wire, frozen=True):
    """`summary.set_key`: an institution registers its emergency key.

    `commitments` are Feldman commitments, one per person needed and at least PERSONS_MIN. `holders` are its
    practitioners in share index order. New summaries use this key, and existing ones stay with their earlier key.
    """

    key: fields.Id
    commitments: Annotated[Points, fields.SHARING]
    holders: Annotated[Holders, fields.OPENERS]


class PlaceSummary(codec.Wire, frozen=True):
    """`summary.place`: the patient, a guardian or the managing organisation anchors an emergency summary.

    `anchor` and `envelope` are as for a record. It replaces the patient's earlier summary at that institution.
    """

    summary: fields.Id
    patient: fields.Patient
    key: fields.Id
    anchor: fields.Anchor
    envelope: fields.Anchor


class WithdrawSummary(codec.Wire, frozen=True):
    """`summary.withdraw`: the institution, or any identity that may place the summary, withdraws it."""

    patient: fields.Patient
    institution: fields.Who


class SummaryOpening(codec.Wire, frozen=True):
    """An entry of an institution's log of offline emergency access. `height` is the node's newest block and
    `opened_ms` its clock.

    `previous` is the preceding entry's hash (`FIRST` for the first), and `sequence` counts from 1. Both
    practitioners sign `request_digest` with the keys bound to their licences.
    """

    version: Annotated[codec.Uint, fields.VERSION]
    institution: fields.Who
    sequence: Annotated[codec.Uint, fields.SEQUENCE]
    previous: Annotated[codec.Bytes32, fields.CHAINED]
    summary: fields.Id
    patient: fields.Patient
    key: fields.Id
    reason: Annotated[emergency.Reason, fields.REASON]
    opened_ms: Annotated[codec.Uint, fields.OPENED]
    height: Annotated[
        codec.Uint, fields.Why("the newest block that the node knew, which shows how long it was partitioned")
    ]
    opener: fields.Who
    opener_credential: fields.Id
    opener_key: fields.SigningKey
    opener_signature: Annotated[codec.Bytes64, fields.SIGNED_BY_ALL]
    second: fields.Who
    second_credential: fields.Id
    second_key: fields.SigningKey
    second_signature: Annotated[codec.Bytes64, fields.SIGNED_BY_ALL]

    @property
    def hash(self) -> Digest:
        """The entry's hash, which the institution signs and the next entry links to."""
        return _ENTRY.digest(codec.encode(self))

    @property
    def glass(self) -> bytes:
        """The 16-byte id under which the ledger records this offline access as a break-glass emergency."""
        return self.hash[:ID_BYTES]


class ReportOpening(codec.Wire, frozen=True):
    """`summary.report`: the institution or one of the two practitioners reports offline access.

    `signature` is by `institution_key` over the entry's hash. `returned_ms` is when the institution says the quorum
    returned, which can be compared with block times. A report is late if it arrives more than the network's
    `summary_report_ms` after that.
    """

    entry: Annotated[SummaryOpening, fields.Why("the log entry as it was written at the time of access")]
    institution_key: fields.SigningKey
    signature: Annotated[codec.Bytes64, fields.SIGNED_BY_ALL]
    returned_ms: Annotated[codec.Uint, fields.OPENED]


class SummaryKeySet(codec.Wire, frozen=True):
    """The data of `summary.key_set`."""

    key: fields.Id


class SummaryPlaced(codec.Wire, frozen=True):
    """The data of `summary.placed`."""

    summary: fields.Id
    key: fields.Id


class SummaryOpened(codec.Wire, frozen=True):
    """The data of the `summary.opened` event, which notifies the patient. `glass` is the id of the break-glass
    emergency to review.
    """

    glass: fields.Id
    sequence: Annotated[codec.Uint, fields.SEQUENCE]
    reason: Annotated[emergency.Reason, fields.REASON]
    opened_ms: Annotated[codec.Uint, fields.OPENED]
    returned_ms: Annotated[codec.Uint, fields.OPENED]
    review_due_ms: fields.Time
    is_late: Annotated[bool, fields.JUDGED]
    is_sound: Annotated[bool, fields.JUDGED]


# --- state ----------------------------------------------------------------------------------------------------------


class SummaryKey(codec.Wire, frozen=True):
    """An institution's emergency key. It stays in state permanently, because existing summaries need it."""

    institution: fields.Who
    commitments: Annotated[Points, fields.SHARING]
    holders: Annotated[Holders, fields.OPENERS]
    since_ms: fields.Time


class CurrentKey(codec.Wire, frozen=True):
    """The emergency key to which new summaries are encrypted."""

    key: fields.Id


class Summary(codec.Wire, frozen=True):
    """A patient's emergency summary at one institution, encrypted by `author`."""

    summary: fields.Id
    key: fields.Id
    author: fields.Who
    anchor: fields.Anchor
    envelope: fields.Anchor
    placed_ms: fields.Time


class Openings(codec.Wire, frozen=True):
    """How much of an institution's offline access log is reported: the entry count, last hash and late report count."""

    count: Annotated[codec.Uint, fields.SEQUENCE]
    last: Annotated[codec.Bytes32, fields.CHAINED]
    late: Annotated[codec.Uint, fields.JUDGED]


SUMMARY_KEYS: Final = Slot(keys.SUMMARY_KEY, (ID_BYTES,), SummaryKey, 1_024)
CURRENT_KEYS: Final = Slot(keys.SUMMARY_KEY_OF, (ID_BYTES,), CurrentKey, 32)
SUMMARIES: Final = Slot(keys.SUMMARY, (ID_BYTES, ID_BYTES), Summary, 192)
OPENINGS: Final = Slot(keys.OPENINGS, (ID_BYTES,), Openings, 64)

KEY_SET: Final = EventKind("summary.key_set", SummaryKeySet)
PLACED: Final = EventKind("summary.placed", SummaryPlaced)
WITHDRAWN: Final = EventKind("summary.withdrawn", WithdrawSummary)
OPENED: Final = EventKind("summary.opened", SummaryOpened)

NOTHING_REPORTED: Final = Openings(0, FIRST, 0)


# --- queries ----------------------------------------------------------------------------------------------------------


def request_digest(
    *,
    chain_id: bytes,
    institution: bytes,
    summary: bytes,
    reason: str,
    opener: bytes,
    second: bytes,
    opened_ms: int,
) -> Digest:
    """Return the digest that both practitioners sign to open an emergency summary."""
    return _REQUEST.digest(codec.encode((chain_id, institution, summary, reason, opener, second, opened_ms)))


def openings_of(state: StateReader, institution: bytes) -> Openings:
    """Return how much of an institution's offline access log has been reported."""
    return OPENINGS.get(state, institution) or NOTHING_REPORTED


def refusal_to_open(state: StateReader, patient: bytes) -> str | None:
    """Return None if a patient's emergency summaries may be opened, otherwise the error code."""
    if not settings.current(state).emergency_summaries:
        return "summary.switched_off"
    patient_preferences = preferences.preferences_of(state, patient)
    if patient_preferences.emergency_deny or patient_preferences.summary_opt_out:
        return "summary.opted_out"
    return "erasure.erased" if patient_erased(state, patient) else None


def is_sound(state: StateReader, entry: SummaryOpening, chain_id: bytes) -> bool:
    """Return whether two different holders of the emergency key signed the entry with keys bound to their licences.

    The licences and keys may have expired since. Session keys never count, because an employer can create them for
    all its staff.
    """
    emergency_key = SUMMARY_KEYS.get(state, entry.key)
    if (
        emergency_key is None
        or emergency_key.institution != entry.institution
        or entry.opener == entry.second
    ):
        return False
    digest = request_digest(
        chain_id=chain_id,
        institution=entry.institution,
        summary=entry.summary,
        reason=entry.reason,
        opener=entry.opener,
        second=entry.second,
        opened_ms=entry.opened_ms,
    )
    for practitioner, credential_id, signing_key, signature in (
        (entry.opener, entry.opener_credential, entry.opener_key, entry.opener_signature),
        (entry.second, entry.second_credential, entry.second_key, entry.second_signature),
    ):
        licence = credentials.CREDENTIALS.get(state, credential_id)
        if (
            practitioner not in emergency_key.holders
            or licence is None
            or licence.kind != credentials.LICENCE
        ):
            return False
        if (
            licence.subject != practitioner
            or licence.holder != signing_key
            or licence.issuer == entry.institution
        ):
            return False
        if not verify(signing_key, digest, signature):
            return False
    return True


# --- handlers -------------------------------------------------------------------------------------------------------


def _set_key(body: SetSummaryKey, context: OperationContext) -> None:
    state = context.state
    if not settings.current(state).emergency_summaries:
        raise Refused("summary.switched_off")
    if identity.require(state, context.sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())
    if SUMMARY_KEYS.get(state, body.key) is not None:
        raise Refused("summary.id_taken", body.key.hex())
    if len(body.commitments) > len(body.holders) or len({*body.holders}) != len(body.holders):
        raise Refused(
            "summary.bad_key",
            f"the threshold ({len(body.commitments)}) exceeds the {len(body.holders)} holders, or a holder is repeated",
        )
    if not all(is_group_point(point) for point in body.commitments):
        raise Refused("summary.bad_key", "a commitment is not a valid group point")
    for holder in body.holders:
        holder_identity = identity.require(state, holder)
        if holder_identity.kind != identity.PRACTITIONER or holder_identity.sponsor != context.sender:
            raise Refused("summary.not_employed", holder.hex())
    summary_key = SummaryKey(context.sender, body.commitments, body.holders, context.time_ms)
    SUMMARY_KEYS.put(state, summary_key, body.key)
    CURRENT_KEYS.put(state, CurrentKey(body.key), context.sender)
    KEY_SET.emit(context, [context.sender], SummaryKeySet(body.key))


def _place(body: PlaceSummary, context: OperationContext) -> None:
    state = context.state
    _require_acts_for_patient(body.patient, context)
    error_code = refusal_to_open(state, body.patient)
    if error_code is not None:
        raise Refused(error_code, body.patient.hex())
    emergency_key = SUMMARY_KEYS.get(state, body.key)
    current_key = CURRENT_KEYS.get(state, emergency_key.institution) if emergency_key is not None else None
    if emergency_key is None or current_key is None or current_key.key != body.key:
        raise Refused("summary.unknown_key", body.key.hex())
    identity.require(state, emergency_key.institution)
    note_patient_keeper(state, emergency_key.institution, body.patient)
    summary = Summary(
        summary=body.summary,
        key=body.key,
        author=context.sender,
        anchor=body.anchor,
        envelope=body.envelope,
        placed_ms=context.time_ms,
    )
    SUMMARIES.put(state, summary, body.patient, emergency_key.institution)
    subjects = [body.patient, emergency_key.institution, context.sender]
    PLACED.emit(context, subjects, SummaryPlaced(body.summary, body.key))


def _withdraw(body: WithdrawSummary, context: OperationContext) -> None:
    if context.sender != body.institution:
        _require_acts_for_patient(body.patient, context)
    if SUMMARIES.get(context.state, body.patient, body.institution) is None:
        raise Refused("summary.unknown", body.patient.hex())
    context.state.delete(SUMMARIES.key(body.patient, body.institution))
    WITHDRAWN.emit(context, [body.patient, body.institution], body)


def _report(body: ReportOpening, context: OperationContext) -> None:
    state, entry = context.state, body.entry
    if context.sender not in (entry.institution, entry.opener, entry.second):
        raise Refused("summary.not_yours", entry.institution.hex())
    key_entry = identity.KEYS.get(state, body.institution_key)
    is_institution_entry = (
        key_entry is not None and key_entry.identity == entry.institution and entry.version == OPENING_VERSION
    )
    if not is_institution_entry or not verify(body.institution_key, entry.hash, body.signature):
        raise Refused("summary.bad_entry", "the institution did not sign the log entry")
    reported_log = openings_of(state, entry.institution)
    if entry.sequence != reported_log.count + 1 or entry.previous != reported_log.last:
        raise Refused("summary.out_of_order", f"the next entry is number {reported_log.count + 1}")
    if not entry.opened_ms <= body.returned_ms <= context.time_ms:
        raise Refused(
            "summary.bad_times",
            f"access ({entry.opened_ms}), quorum return ({body.returned_ms}) and "
            f"report ({context.time_ms}) are not in chronological order",
        )
    network_settings = settings.current(state)
    is_late = context.time_ms >= body.returned_ms + network_settings.summary_report_ms
    updated_log = Openings(entry.sequence, entry.hash, reported_log.late + is_late)
    OPENINGS.put(state, updated_log, entry.institution)
    due_ms = context.time_ms + network_settings.review_ms
    is_entry_sound = is_sound(state, entry, context.chain_id)
    opener_id, second_opener_id = (
        (entry.opener, entry.second) if is_entry_sound else (entry.institution, entry.institution)
    )
    emergency_access = emergency.Glass(
        patient=entry.patient,
        clinician=opener_id,
        institution=entry.institution,
        reason=entry.reason,
        credential=entry.opener_credential,
        second=second_opener_id if is_entry_sound else None,
        declared_ms=entry.opened_ms,
        # The emergency has already ended, so it grants no access on the chain.
        not_after=entry.opened_ms,
        review_due_ms=due_ms,
        reviewer=None,
        outcome=None,
        reviewed_ms=None,
        is_reported=False,
    )
    emergency.GLASSES.put(state, emergency_access, entry.glass)
    emergency.queue_review(entry.glass, emergency_access, context)
    event = SummaryOpened(
        entry.glass,
        entry.sequence,
        entry.reason,
        entry.opened_ms,
        body.returned_ms,
        due_ms,
        is_late,
        is_entry_sound,
    )
    subjects = dict.fromkeys((entry.patient, opener_id, second_opener_id, entry.institution))
    OPENED.emit(context, list(subjects), event)
    accessors = (opener_id, second_opener_id, entry.institution)
    disclosure = accounting.SummaryDisclosed(
        entry.patient, 0, *accessors, entry.glass, entry.reason, entry.opened_ms
    )
    accounting.log_opened(disclosure, context)


def _require_acts_for_patient(patient: bytes, context: OperationContext) -> None:
    representation.require_patient(context.state, patient)
    capacity = representation.speaks_as(context, patient)
    if capacity not in (representation.PATIENT, representation.GUARDIAN, representation.MANAGER):
        raise Refused("records.not_yours", patient.hex())


CONTRACT: Final = Contract(
    name="summary",
    operations=(
        OperationSpec("summary.set_key", SetSummaryKey, _set_key),
        OperationSpec("summary.place", PlaceSummary, _place),
        OperationSpec(
            "summary.withdraw", WithdrawSummary, _withdraw, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("summary.report", ReportOpening, _report, quota=Quota.CARE),
    ),
    slots=(SUMMARY_KEYS, CURRENT_KEYS, SUMMARIES, OPENINGS),
    events=(KEY_SET, PLACED, WITHDRAWN, OPENED),
)
