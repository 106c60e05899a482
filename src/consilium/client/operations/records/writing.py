"""Write authorisation: who may add records to a chart, and how patients handle records written without a basis.

Such records are confirmed or hidden per bundle, so naming one record decides for its whole bundle.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.client.certified_state import CertifiedState, judge_in_rounds
from consilium.client.operations.network.rules import shared_version
from consilium.client.rpc import Committed, RpcClient
from consilium.client.rpc.snapshots import snapshot_values
from consilium.client.session import Session, new_id
from consilium.client.wallet.pseudonyms import institutions_of
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.network import rules
from consilium.contracts.people.attestation import institution_of
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.contracts.writing import corrections, reasons, standing, writing
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Operation

SHARED_VERSION_MIN: Final = 3
"""The protocol version from which writing to a chart needs a basis, which is an authorisation such as an order or the
patient's invitation.
"""
INVITED_MS: Final = DAY_MS
"""How long a patient's invitation to write lasts, which suffices for a large import."""


class UnfoundedLine(NamedTuple):
    """An institution's counts of records that it wrote without authorisation in the current period, and when its ban on
    such writes ends (0 if it has none).
    """

    institution: bytes
    written: int
    confirmed: int
    hidden: int
    stopping: tuple[bytes, ...]
    stopped_until_ms: int


async def order(
    session: Session, patient: bytes, author: bytes, not_after_ms: int
) -> tuple[bytes, Committed]:
    """Authorise `author`, such as a laboratory or referral target, to write to a patient's chart.

    The caller is the patient, or works for an institution that has its own basis to write.

    Args:
        patient: The patient's id.
        author: The authoring institution's id.
        not_after_ms: The expiry time, in milliseconds since 1970.

    Returns:
        The order's id and the committed transaction.

    Raises:
        Refused: `records.not_a_patient`, `identity.role_missing`, `writing.id_taken`, `writing.bad_period`,
            `writing.no_reason`, and as `Session.submit`.
    """
    body = writing.PlaceOrder(new_id(), patient, author, not_after_ms)
    return body.order, await session.act("writing.order", body)


async def invite(patient: Session, author: bytes) -> None:
    """Authorise an institution to write now, as the patient who is present.

    Nothing is submitted if the institution already has a basis or the network requires none.

    Args:
        patient: The patient's session.
        author: The authoring institution's id.

    Raises:
        Refused: as `order`.
    """
    if await lacks_reason(patient, author, patient.identity):
        await order(patient, patient.identity, author, await patient.tip_ms() + INVITED_MS)


async def lacks_reason(session: Session, author: bytes, patient: bytes) -> bool:
    """Return whether `author` lacks authorisation to write to the patient's chart, so that records written now would be
    marked as unconfirmed.

    Args:
        author: The authoring institution's id.
        patient: The patient's id.

    Returns:
        True if the network requires a basis and the author has none.
    """
    time_ms = await session.tip_ms()

    def check(state: StateReader) -> bool:
        if rules.shared_version(state, time_ms) < SHARED_VERSION_MIN:
            return False
        return reasons.reason_of(state, author, patient, time_ms) == reasons.NO_REASON

    return await judge_in_rounds(session.rpc.states, check, snapshot_values())


async def announce_corrections(
    session: Session, patient: bytes, bundle: bytes, record_ids: Sequence[bytes], closing: Sequence[Operation]
) -> list[Operation]:
    """Build the announcement with which a bundle of corrections needs no basis of its own. `import_records` sends it.

    Args:
        session: The session of the author or of its practitioner.
        patient: The patient's id.
        bundle: The id of the incomplete bundle.
        record_ids: The ids of all of the bundle's records.
        closing: The operations that follow the bundle's last anchor, such as `corrections.correct`.

    Returns:
        The operation to send before the last anchor. The list is empty if the bundle has a new record, if the author
        has a basis, or before protocol version 8.
    """
    links = [
        codec.decode_trusted(closing_operation.body, corrections.Correct)
        for closing_operation in closing
        if closing_operation.name == "corrections.correct"
    ]
    old_ids_by_new_id = {link.record: link.outdated for link in links}
    if old_ids_by_new_id.keys() != set(record_ids) or len(record_ids) > standing.REPLACEMENTS_MAX:
        return []
    if not old_ids_by_new_id.keys().isdisjoint(old_ids_by_new_id.values()):
        return []
    if await shared_version(session) < rules.CARE_VERSION_MIN:
        return []
    author = await CertifiedState(session.rpc).judge(lambda state: institution_of(state, session.identity))
    if author is None or not await lacks_reason(session, author, patient):
        return []
    replacements = [standing.Replacement(*pair) for pair in old_ids_by_new_id.items()]
    return [operation("corrections.announce", standing.AnnounceCorrections(bundle, replacements))]


async def confirm(session: Session, record: bytes) -> Committed:
    """Confirm a record that was written without authorisation, together with the rest of its bundle, as the patient or
    a representative.

    Args:
        record: The id of any record in the bundle.

    Returns:
        The committed transaction.

    Raises:
        Refused: `writing.unknown`, `writing.not_yours`, `writing.has_reason`, `writing.decided_already`,
            `writing.patient_decided`, and as `Session.submit`.
    """
    record_state = await _require_record(session, record)
    return await session.act("writing.confirm", writing.Confirm(record_state.author, record_state.bundle))


async def hide(session: Session, record: bytes) -> Committed:
    """Hide a record that was written without authorisation, together with the rest of its bundle. Nothing is deleted,
    and `confirm` restores the records.

    Args:
        record: The id of any record in the bundle.

    Returns:
        The committed transaction.

    Raises:
        Refused: `writing.unknown`, `writing.not_yours`, `writing.has_reason`, `writing.decided_already`,
            `writing.patient_decided`, and as `Session.submit`.
    """
    record_state = await _require_record(session, record)
    return await session.act("writing.hide", writing.Hide(record_state.author, record_state.bundle))


async def stop(session: Session, author: bytes) -> Committed:
    """Vote, as an institution that runs a validator, to temporarily ban `author` from writing to charts for which it
    has no authorisation.

    Args:
        author: The authoring institution's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.role_missing`, `governance.no_validator`, `writing.decided_already`, and as
            `Session.submit`.
    """
    return await session.act("writing.stop", writing.Stop(author))


async def unfounded(rpc: RpcClient) -> list[UnfoundedLine]:
    """List the institutions that wrote to charts without authorisation in the current period or are banned from doing
    so, most writes first.

    Args:
        rpc: The client for a node.

    Returns:
        Each institution's counts of written, confirmed and hidden bundles, and any ban.
    """
    time_ms = int((await rpc.status())["tip_time_ms"])
    institution_counts = []
    for institution in await institutions_of(rpc):
        raw, _ = await rpc.state(writing.UNFOUNDED.key(institution))
        counts = None if raw is None else writing.UNFOUNDED.decode(raw)
        if counts is None:
            continue
        until_ms = counts.stopped_until_ms if time_ms < counts.stopped_until_ms else 0
        if counts.period != time_ms // writing.COUNTED_MS:
            counts = writing.Unfounded(counts.period, 0, 0, 0, [], until_ms)
        if counts.written or until_ms:
            institution_counts.append(
                UnfoundedLine(
                    institution,
                    counts.written,
                    counts.confirmed,
                    counts.hidden,
                    tuple(counts.stopping),
                    until_ms,
                )
            )
    return sorted(
        institution_counts,
        key=lambda institution_count: (-institution_count.written, institution_count.institution),
    )


async def _require_record(session: Session, record_id: bytes) -> records.Record:
    record_state = await session.state(records.RECORDS, record_id)
    if record_state is None:
        raise Refused("writing.unknown", record_id.hex())
    return record_state
