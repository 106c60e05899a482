"""Access: a reader requests records, every node evaluates the request, and custodians enforce the decision.

A request names records or whole compartments, and a purpose. The decision has one verdict per patient and
compartment. A denial is a successful transaction and is logged like an allow. The event `access.decided` notifies
each patient and adds an accounting entry per compartment. An allow releases only what it names, only to the
request's ephemeral key, for RELEASE_WINDOW_MS of block time or until the consent ends. An allow on a compartment
covers all its visible records.

The decision is stored in state under its transaction and operation, so a custodian has a state proof of it. Before
releasing anything, the custodian calls `still_stands`, which checks that the window is open, the reader and its key
are still valid, the epoch is unchanged, the consent has not ended, and the decision table still allows access.

The patient is notified of an allow by break-glass or mandate (`access.notice`). Representatives are notified only
if it covers just the general category. The chain cannot tell sensitive categories apart, and a proxy must not learn
of violence or of an adolescent's confidential care.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.contracts.access import accounting
from consilium.contracts.access.accounting import (
    RECORDS_NAMED_MAX,
    VERDICTS_MAX,
    AccessDecided,
    AccessLine,
    Basis,
)
from consilium.contracts.access.consent import (
    CONSENTS,
    permits_still,
)
from consilium.contracts.access.decision import (
    OBLIGATIONS_MAX,
    Question,
    Ruling,
    Weighing,
    decide_all,
)
from consilium.contracts.access.facts import (
    Facts,
    gather,
)
from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.conditions import (
    Conditions,
    RecordFacts,
)
from consilium.contracts.kernel.operation import (
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.kernel.purposes import (
    Purpose,
    require_purpose,
)
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import (
    foreign,
    identity,
    representation,
    vital_status,
)
from consilium.contracts.records import (
    records,
    tombstones,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_SUBJECTS_MAX, RESULT_BYTES_MAX, OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.weight import Weight

DECISION_VERSION: Final = 1
RECORDS_PER_REQUEST_MAX: Final = RECORDS_NAMED_MAX
COMPARTMENTS_PER_REQUEST_MAX: Final = VERDICTS_MAX
"""The maximum number of compartments that an access request may name, directly or through records.

Each gets a verdict, and all verdicts must fit in the operation's result.
"""
RELEASE_WINDOW_MS: Final = 15 * 60 * 1000
TRANSACTION_ID_BYTES: Final = 32
OPERATION_INDEX_BYTES: Final = 2

UNKNOWN: Final = "unknown"
"""The basis of a denial if the requested record or compartment does not exist or is not yet visible."""
ERASED: Final = "erased"
"""The denial basis for erased records. The decision table uses the same basis for an erased patient."""

Obligations = Annotated[list[codec.Bytes32], msgspec.Meta(max_length=OBLIGATIONS_MAX)]
RecordIds = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=RECORDS_PER_REQUEST_MAX)]
CompartmentIds = Annotated[
    list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=COMPARTMENTS_PER_REQUEST_MAX)
]


class AccessRequest(codec.Wire, frozen=True):
    """`access.request`: requests up to RECORDS_PER_REQUEST_MAX `records` or COMPARTMENTS_PER_REQUEST_MAX
    `compartments`. Any identity except an application may send it. Custodians encrypt their responses to `ephemeral`,
    a new X25519 key.

    `application` is the application used, which must belong to the reader's institution unless the reader is a
    patient. `automated` means that no user action triggered the request. The reader asserts both, and the
    accounting shows them. A verdict holds at most OBLIGATIONS_MAX encrypted conditions, and a transaction evaluates
    at most CONSENTS_WEIGHED_MAX consents, counted once per compartment.
    """

    records: Annotated[RecordIds | None, fields.NAMED]
    compartments: Annotated[CompartmentIds | None, fields.SCOPE]
    purpose: Annotated[Purpose, fields.PURPOSE]
    ephemeral: Annotated[codec.Bytes32, fields.EPHEMERAL]
    application: Annotated[codec.Bytes16 | None, fields.APPLICATION] = None
    automated: Annotated[bool, fields.AUTOMATED] = False


class Verdict(codec.Wire, frozen=True):
    """The access decision for one compartment of one patient.

    `records` are the requested records in it, or None for all its visible records. `also` lists the compartments of
    their additional categories, which an allow also covers. If nothing visible was named, `patient` is None and
    `compartment` is the unknown compartment, or None for unknown records. `ground` is the id of the deciding
    consent, mandate, emergency or relationship. `obligations` are the digests of the encrypted conditions that
    custodians must check per record. `valid_until` is the exclusive end in block time, or 0 for a denial.
    """

    patient: fields.Patient | None
    compartment: fields.Compartment | None
    also: Annotated[records.FurtherCompartments, fields.ALSO]
    epoch: Annotated[records.EpochNumber, fields.EPOCH]
    records: Annotated[RecordIds | None, fields.NAMED]
    allow: Annotated[bool, fields.ALLOW]
    basis: Annotated[Basis, fields.BASIS]
    ground: fields.Id | None
    obligations: Annotated[
        Obligations,
        fields.Derived(
            "tagged hashes of encrypted conditions, which only custodians can read and must enforce",
            "erasable",
        ),
    ]
    valid_until: fields.Instant


class Decision(codec.Wire, frozen=True):
    """The result of `access.request`, also stored in state under its transaction and operation.

    `key` is the requester's signing key. `institution` is a practitioner's employer, or None for other readers.
    """

    version: Annotated[codec.Uint, fields.VERSION]
    reader: fields.Reader
    institution: fields.Reader | None
    key: Annotated[
        codec.Bytes32, fields.Impersonal("the requester's key, because revoking it must stop the release")
    ]
    purpose: Annotated[Purpose, fields.PURPOSE]
    time_ms: fields.Time
    ephemeral: Annotated[codec.Bytes32, fields.EPHEMERAL]
    verdicts: Annotated[
        list[Verdict],
        msgspec.Meta(min_length=1, max_length=COMPARTMENTS_PER_REQUEST_MAX),
        fields.Why("one for each patient and compartment"),
    ]
    application: Annotated[codec.Bytes16 | None, fields.APPLICATION] = None
    automated: Annotated[bool, fields.AUTOMATED] = False


class _RecordGroup(NamedTuple):
    """A group of requested records: their compartment and the compartments of their additional categories.

    `gained` are the further compartments of their newest versions, which the reader needs too.
    """

    compartment: bytes | None
    also: tuple[bytes, ...] = ()
    erased: bool = False
    gained: tuple[bytes, ...] = ()


GainedCompartments = Callable[[bytes, records.Record], tuple[bytes, ...]]


class AccessNotice(codec.Wire, frozen=True):
    """The data of `access.notice`, which reports access granted without the patient's consent."""

    reader: fields.Who
    basis: Annotated[Basis, fields.CLOSED]
    ground: fields.Id | None


DECISIONS: Final = Slot(
    keys.DECISION, (TRANSACTION_ID_BYTES, OPERATION_INDEX_BYTES), Decision, RESULT_BYTES_MAX
)
NOTICE: Final = EventKind("access.notice", AccessNotice)
NOTIFIED: Final = ("break-glass", "legal-mandate")
"""The access bases that trigger an immediate notice to the patient."""


def operation_bytes(operation_index: int) -> bytes:
    """Encode an operation index as part of a state key."""
    return operation_index.to_bytes(OPERATION_INDEX_BYTES, "big")


def decision_key(transaction_id: bytes, operation_index: int) -> bytes:
    """Return the state key of the decision made by an operation of a transaction."""
    return DECISIONS.key(transaction_id, operation_bytes(operation_index))


# --- deciding -------------------------------------------------------------------------------------------------------


def _request(body: AccessRequest, context: OperationContext) -> Decision:
    return decide_request(body, context, lambda record_id, record: ())


def decide_request(body: AccessRequest, context: OperationContext, gained_by: GainedCompartments) -> Decision:
    """Execute `access.request`. `gained_by` returns the further compartments that reading a record needs."""
    reader = identity.require(context.state, context.sender)
    if reader.kind == identity.APPLICATION:
        raise Refused("access.not_a_reader", context.sender.hex())
    require_purpose(body.purpose)
    if (body.records is None) == (body.compartments is None):
        raise Refused("access.nothing_named")
    institution = reader.sponsor if reader.kind == identity.PRACTITIONER else None
    if reader.kind == identity.GUEST:
        institution = foreign.employer(context.state, context.sender)
    _check_application(body, reader, institution or context.sender, context)
    records_by_group = _by_compartment(body, context.state, gained_by)
    if len(records_by_group) > COMPARTMENTS_PER_REQUEST_MAX:
        raise Refused(
            "access.too_many_compartments",
            f"the request touches {len(records_by_group)} compartments; the limit is {COMPARTMENTS_PER_REQUEST_MAX}",
        )
    weighing = Weighing(context)
    verdicts = [
        _verdict(group, record_ids, body.purpose, weighing, context)
        for group, record_ids in records_by_group.items()
    ]
    decision = Decision(
        version=DECISION_VERSION,
        reader=context.sender,
        institution=institution,
        key=context.key,
        purpose=body.purpose,
        time_ms=context.time_ms,
        ephemeral=body.ephemeral,
        verdicts=verdicts,
        application=body.application,
        automated=body.automated,
    )
    if len(codec.encode(decision)) > RESULT_BYTES_MAX:
        raise Refused("access.too_many_compartments", "the decision would exceed the size limit of a result")
    DECISIONS.put(context.state, decision, context.transaction, operation_bytes(context.operation))
    _log_decision(decision, context)
    return decision


def _check_application(
    body: AccessRequest, reader: identity.Identity, institution: bytes, context: OperationContext
) -> None:
    """Check that a named application is active and belongs to the reader's institution. A patient may use any."""
    if body.application is None:
        return
    application = identity.IDENTITIES.get(context.state, body.application)
    is_active = identity.standing(context.state, body.application) is None
    is_usable_by_reader = application is not None and (
        reader.kind == identity.PATIENT or application.sponsor == institution
    )
    if (
        application is None
        or application.kind != identity.APPLICATION
        or not (is_active and is_usable_by_reader)
    ):
        raise Refused("access.bad_application", body.application.hex())


def _by_compartment(
    body: AccessRequest, state: StateReader, gained_by: GainedCompartments
) -> dict[_RecordGroup, list[bytes] | None]:
    """Group the request's records by compartment, in request order and without duplicates.

    Records that are unknown or not yet visible form a group without a compartment.
    """
    if body.compartments is not None:
        return dict.fromkeys(_RecordGroup(compartment) for compartment in body.compartments)
    records_by_group: dict[_RecordGroup, list[bytes]] = {}
    for record_id in dict.fromkeys(body.records or []):
        record, is_erased = records.known_record(state, record_id)
        group = (
            _RecordGroup(record.compartment, tuple(record.also), is_erased, gained_by(record_id, record))
            if record is not None
            else _RecordGroup(None)
        )
        records_by_group.setdefault(group, []).append(record_id)
    return dict(records_by_group.items())


def _verdict(
    group: _RecordGroup,
    record_ids: list[bytes] | None,
    purpose: str,
    weighing: Weighing,
    context: OperationContext,
) -> Verdict:
    compartment_id, extra_compartment_ids, is_erased, gained_ids = group
    stored_compartment = (
        records.COMPARTMENTS.get(context.state, compartment_id) if compartment_id is not None else None
    )
    if compartment_id is None or stored_compartment is None:
        # Every member can prove absence from state, so concealing this in the denial would protect nothing.
        return Verdict(None, compartment_id, [], 0, record_ids, False, UNKNOWN, None, [], 0)
    if is_erased:
        return Verdict(
            stored_compartment.patient,
            compartment_id,
            list(extra_compartment_ids),
            stored_compartment.epoch,
            record_ids,
            False,
            ERASED,
            None,
            [],
            0,
        )
    facts = weighing.facts(stored_compartment.patient)
    questions = _questions(
        context.state, facts, (compartment_id, *extra_compartment_ids, *gained_ids), purpose, context.time_ms
    )
    ruling = weighing.decide_all(questions)
    window_end_ms = context.time_ms + RELEASE_WINDOW_MS
    return Verdict(
        patient=stored_compartment.patient,
        compartment=compartment_id,
        also=list(extra_compartment_ids),
        epoch=stored_compartment.epoch,
        records=record_ids,
        allow=ruling.allow,
        basis=ruling.basis,
        ground=ruling.ground,
        obligations=list(ruling.obligations),
        valid_until=min(window_end_ms, ruling.until_ms or window_end_ms) if ruling.allow else 0,
    )


def _log_decision(decision: Decision, context: OperationContext) -> None:
    entries_by_patient: dict[bytes | None, list[AccessLine]] = {}
    for index, verdict in enumerate(decision.verdicts):
        access_entry = AccessLine(
            verdict=index,
            compartment=verdict.compartment,
            also=verdict.also,
            records=len(verdict.records) if verdict.records is not None else None,
            allow=verdict.allow,
            basis=verdict.basis,
            ground=verdict.ground,
            valid_until=verdict.valid_until,
        )
        entries_by_patient.setdefault(verdict.patient, []).append(access_entry)
    _give_notice(decision, context)
    for patient, access_entries in entries_by_patient.items():
        event_data = AccessDecided(
            patient=patient,
            reader=decision.reader,
            institution=decision.institution,
            application=decision.application,
            automated=decision.automated,
            purpose=decision.purpose,
            first=0,
            lines=access_entries,
        )
        accounting.log_decided(event_data, context)


def _give_notice(decision: Decision, context: OperationContext) -> None:
    """Notify patients of access by break-glass or mandate, and their representatives only for the general category.

    The chain cannot tell which compartment concerns violence or an adolescent's confidential care, so proxies learn
    of no sensitive one.
    """
    for verdict in decision.verdicts:
        if not verdict.allow or verdict.basis not in NOTIFIED or verdict.patient is None:
            continue
        compartment_ids = [
            compartment_id
            for compartment_id in (verdict.compartment, *verdict.also)
            if compartment_id is not None
        ]
        compartments = [
            records.COMPARTMENTS.get(context.state, compartment_id) for compartment_id in compartment_ids
        ]
        is_all_general = all(compartment is not None and compartment.general for compartment in compartments)
        account = representation.account_of(context.state, verdict.patient)
        representative_ids = [
            representative.identity
            for representative in account.representatives
            if context.time_ms < representative.not_after
        ]
        if vital_status.has_died(context.state, verdict.patient, context.time_ms):
            representative_ids = []
        elif representative_ids and has_strict_powers(context.state, context.time_ms):
            acting = context.state.recall(representation.acting, verdict.patient, context.time_ms)
            representative_ids = [representative.identity for representative in acting]
        subjects = [
            verdict.patient,
            *(representative_ids[: EVENT_SUBJECTS_MAX - 1] if is_all_general else []),
        ]
        NOTICE.emit(context, subjects, AccessNotice(decision.reader, verdict.basis, verdict.ground))


# --- enforcement by custodians ----------------------------------------------------------------------------------------


def opens(verdict: Verdict, record: records.Record, record_id: bytes) -> bool:
    """Return whether an access verdict allows reading a record, by its id or as part of its compartment.

    A record in several sensitivity categories needs a verdict on all of their compartments, so a single-compartment
    verdict never covers it.
    """
    is_requested = verdict.records is None or record_id in verdict.records
    has_same_compartments = verdict.compartment == record.compartment and verdict.also == record.also
    return verdict.allow and is_requested and has_same_compartments


def still_stands(state: StateReader, decision: Decision, verdict: Verdict, time_ms: int) -> str | None:
    """Return None if a custodian may release under a verdict at block time `time_ms`, otherwise the error code.

    The window must be open, the reader and its key valid, the epoch unchanged and the deciding consent in force.
    The decision table must still allow access, so a later denial counts. `decision` must come from certified state.
    """
    if not verdict.allow or verdict not in decision.verdicts:
        return "access.not_allowed"
    if not decision.time_ms <= time_ms < verdict.valid_until:
        return "access.window_closed"
    error_code = identity.sending_key_standing(state, decision.reader, decision.key, time_ms)
    if error_code is not None:
        return error_code
    if verdict.patient is None or verdict.compartment is None:
        return "access.not_allowed"
    if tombstones.patient_erased(state, verdict.patient):
        return "erasure.erased"
    compartment = records.COMPARTMENTS.get(state, verdict.compartment)
    if compartment is None or compartment.epoch != verdict.epoch:
        return "access.epoch_ended"
    if verdict.basis == "consent" and verdict.ground is not None:
        consent = CONSENTS.get(state, verdict.ground)
        if consent is None or not permits_still(state, consent, time_ms):
            return "access.consent_ended"
    return None if _reevaluate(state, decision, verdict, time_ms).allow else "access.not_allowed"


def permits_record(
    state: StateReader,
    decision: Decision,
    verdict: Verdict,
    time_ms: int,
    record: RecordFacts | None,
    conditions: Mapping[bytes, Conditions] | None,
) -> bool:
    """Return whether an access verdict that is still valid allows reading this record, given the record's decrypted
    header.

    `conditions` are the decrypted consent conditions by digest. A missing condition counts against the reader.
    Pass None for both if `owed_conditions` returns none.
    """
    return _reevaluate(state, decision, verdict, time_ms, record, conditions).allow


def owed_conditions(
    state: StateReader, decision: Decision, verdict: Verdict, time_ms: int
) -> dict[bytes, list[bytes]]:
    """Return the digests of the encrypted consent conditions that a custodian must check before it releases a record.

    Each digest maps to the consents that it may belong to. The result reflects the current state, so there may be more
    conditions than at the time of the decision.
    """
    if verdict.patient is None:
        return {}
    consents_by_digest: dict[bytes, list[bytes]] = {
        digest: [] for digest in _reevaluate(state, decision, verdict, time_ms).obligations
    }
    for consent_id, consent in gather(state, decision.reader, verdict.patient, time_ms).consents:
        if consent.obligations is not None and consent.obligations in consents_by_digest:
            # A delegated consent inherits its parent's conditions.
            consents_by_digest[consent.obligations].append(consent.parent or consent_id)
    return consents_by_digest


def _reevaluate(
    state: StateReader,
    decision: Decision,
    verdict: Verdict,
    time_ms: int,
    record: RecordFacts | None = None,
    conditions: Mapping[bytes, Conditions] | None = None,
) -> Ruling:
    if verdict.patient is None or verdict.compartment is None:
        return Ruling(False, UNKNOWN, None, None)
    facts = gather(state, decision.reader, verdict.patient, time_ms)
    compartment_ids = (verdict.compartment, *verdict.also)
    questions = _questions(state, facts, compartment_ids, decision.purpose, time_ms)
    return decide_all([replace(question, record=record, conditions=conditions) for question in questions])


def _questions(
    state: StateReader, facts: Facts, compartment_ids: Sequence[bytes], purpose: str, time_ms: int
) -> list[Question]:
    compartments_with_ids = [
        (compartment_id, records.COMPARTMENTS.get(state, compartment_id))
        for compartment_id in compartment_ids
    ]
    return [
        Question(facts, compartment_id, compartment is not None and compartment.general, purpose, time_ms)
        for compartment_id, compartment in compartments_with_ids
    ]


CONTRACT: Final = Contract(
    name="access",
    operations=(
        OperationSpec(
            "access.request",
            AccessRequest,
            _request,
            Decision,
            rank=Rank.USES_RIGHTS,
            weight=Weight(fixed=100, each=40),
            quota=Quota.READING,
        ),
    ),
    slots=(DECISIONS,),
    events=(accounting.DECIDED, NOTICE),
)
