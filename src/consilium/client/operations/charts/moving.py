"""Move a misfiled record to another sensitivity category or another account.

A record cannot leave the compartment it was encrypted to, so it is re-encrypted under a new id and the original is
erased. An encrypted FHIR Provenance note accompanies the new record and references the old one. Across accounts,
the reference is a hash that only readers of the old record can recognise, so it does not disclose the wrong chart.
The chain does not connect the two records: separate operations with random-looking ids anchor one and erase the
other.

The new record is written first, and its id derives from the institution's wallet and the old id. A move is
therefore idempotent and resumes after an interruption. Until the old record is erased, `replaced` tells readers
which one is current.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.crypto import records as sealing
from consilium.client.crypto.envelope import Context, HeaderFields, verify_anchor
from consilium.client.linking.accounts import as_patient
from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.records import erasure as erasing, records as recording, writing
from consilium.client.operations.records.readers import ReadBy as ReadBy, readers_of
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.client.wallet.derived_ids import own_id
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.erasure import erasure_types, retention
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.records import records
from consilium.contracts.writing import corrections
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

BASIS: Final = "recorded-in-error"
NOTE_TYPE: Final = "Provenance"
NOTE_BYTES_MAX: Final = 16 * 1024
RECORD_SYSTEM: Final = "urn:consilium:record"
MARK_SYSTEM: Final = "urn:consilium:record-mark"

_MARK: Final = Tag("consilium/record-mark/1")


@dataclass(frozen=True, slots=True)
class Moved:
    """The result of a move: `record` in the chart of `patient` replaces `old`.

    `erasure` is the verdict on the old record. It is `pending` if only the author requested it: the patient can
    contest it until `due_ms`, and the old record stays readable. Repeating the move after that time, or at any time
    with the patient's wallet, carries out the erasure. `read_by` lists who was allowed to read the old record,
    oldest first.
    """

    old: bytes
    record: bytes
    patient: bytes
    erasure: erasure_types.ErasureVerdict
    read_by: tuple[ReadBy, ...]

    @property
    def is_done(self) -> bool:
        """Whether the old record has been erased."""
        return self.erasure.outcome == "carried-out"


@dataclass(frozen=True, slots=True)
class _Old:
    identifier: bytes
    record: records.Record
    patient: bytes
    is_erased: bool


async def move(
    session: Session,
    record: bytes,
    classes: Sequence[int] | None = None,
    *,
    wallet: Wallet | None = None,
    to: Wallet | bytes | None = None,
    custodians: Sequence[RpcClient] = (),
    vaults: Sequence[RpcClient] = (),
) -> Moved:
    """Re-encrypt a record to other categories or another account, and erase the original with its earlier versions.

    Calling it again resumes after an interruption. A record that has been corrected cannot be moved.

    Args:
        session: The institution's session, with its node's token.
        record: The id of the record to move.
        classes: The new sensitivity categories. None keeps the current ones.
        wallet: The patient's wallet. It makes the erasure immediate, and is required for sensitive categories and
            for another author's records.
        to: The target account's wallet, or its id for general records only.
        custodians: The custodians from which the patient reads another author's record.
        vaults: Additional nodes that store the new record.

    Returns:
        The new record, the erasure verdict and the old record's readers.

    Raises:
        Refused: `erasure.unknown_record`, `erasure.erased`, `erasure.not_yours`, `records.held`,
            `records.moved_already`, `records.same_place`, `corrections.outdated`, and as `import_records`. The old
            record is then unchanged.
    """
    old = await _known(session, record)
    if wallet is not None and wallet.identity != old.patient:
        raise Refused(
            "erasure.unknown_record",
            f"record {record.hex()} does not belong to patient {wallet.identity.hex()}",
        )
    if old.record.author == old.patient:  # The copy would appear as the institution's own record.
        raise Refused(
            "erasure.not_yours",
            f"record {record.hex()} is patient-supplied; the patient can erase it and add it again",
        )
    if wallet is None and old.record.author != session.identity:
        raise Refused(
            "erasure.not_yours",
            f"record {record.hex()} was written by {old.record.author.hex()}; moving it needs the patient's "
            "wallet",
        )
    of_source = None if wallet is None else await recording.class_map_from(session, wallet)
    codes = (
        tuple(sorted({*classes})) if classes is not None else await _classes(session, old.record, of_source)
    )
    target = to.identity if isinstance(to, Wallet) else to or old.patient
    of_target = await recording.class_map_from(session, to) if isinstance(to, Wallet) else of_source
    if target != old.patient and not isinstance(to, Wallet):
        of_target = None
    new, noted = made_of(session.wallet, record)
    places = await _places(session, target, codes, of_target)
    made = await session.state(records.RECORDS, new)
    version = await session.state(corrections.VERSIONS, record)
    if version is not None and version.later is not None:
        raise Refused(
            "corrections.outdated",
            f"record {version.later.hex()} has replaced this record; move that one instead",
        )
    if made is None:
        if old.is_erased:
            raise Refused("erasure.erased", record.hex())
        if places == _all_places(old.record):
            raise Refused("records.same_place", record.hex())
        await _require_unheld(session, old)
        opened = await _open(session, old, wallet, custodians)
        now_ms = await session.tip_ms()
        named = (RECORD_SYSTEM, record) if target == old.patient else (MARK_SYSTEM, _mark(opened))
        payloads = [
            Payload(opened.payload, opened.header.fields, codes, new),
            Payload(_note(new, old, named, session.identity, now_ms), _NOTE_HEADER, codes, noted),
        ]
        target_wallet = to if isinstance(to, Wallet) else wallet if target == old.patient else None
        if target_wallet is not None:  # a confirmed record stays confirmed after the move
            await writing.invite(as_patient(session, target_wallet), session.identity)
        try:
            await recording.import_records(session, target, payloads, class_map=of_target, vaults=vaults)
        except Refused as refusal:
            # Certified state lags by one block, so an earlier call may have just anchored the record.
            if refusal.code != "records.id_taken":
                raise
    elif _all_places(made) != places:
        raise Refused(
            "records.moved_already",
            f"this record was already moved to record {new.hex()}; move that one instead",
        )
    erased = await _erase(session, old, wallet)
    return Moved(record, new, target, erased, await read_by(session, record))


def made_of(institution: Wallet, record: bytes) -> tuple[bytes, bytes]:
    """Derive the ids of a moved record's replacement and of its Provenance note.

    Args:
        institution: The wallet of the institution that moves the record.
        record: The original record's id.

    Returns:
        The replacement's id and the note's id.
    """
    return own_id(institution, "moved record", record), own_id(institution, "note of a moved record", record)


async def read_by(session: Session, record: bytes) -> tuple[ReadBy, ...]:
    """Return who was allowed to read a record according to the ledger's access log, oldest first.

    The author's reads of its own records bypass the ledger and are not listed.

    Args:
        record: The record's id.

    Returns:
        One entry for each decision that allowed the read.

    Raises:
        Refused: `erasure.unknown_record`.
    """
    known = await _known(session, record)
    return (await readers_of(session, known.patient, {record: known.record}))[record]


async def replaced(session: Session, opened: Sequence[Opened]) -> dict[bytes, bytes]:
    """Map each moved record among these decrypted records to its replacement.

    Only a note by the record's own author counts, so that other authors cannot hide a record.

    Args:
        opened: The decrypted records, which must include the original, the replacement and the note.

    Returns:
        The replacement's id for each moved record's id.
    """
    here = {(RECORD_SYSTEM, one.record): one.record for one in opened}
    here |= {(MARK_SYSTEM, _mark(one)): one.record for one in opened}
    found = {}
    for one in opened:
        old, new = (here.get(named) for named in _named(one))
        if old is None or new is None:
            continue
        authors = [await session.state(records.RECORDS, identifier) for identifier in (old, new, one.record)]
        if len({known.author if known is not None else None for known in authors}) == 1:
            found[old] = new
    return found


# --- internal ---------------------------------------------------------------------------------------------------------

_NOTE_HEADER: Final = HeaderFields(NOTE_TYPE, "", "application/fhir+json")


async def _known(session: Session, record: bytes) -> _Old:
    state = CertifiedState(session.rpc)
    known = await session.state(records.RECORDS, record)
    if known is None:
        raise Refused("erasure.unknown_record", record.hex())
    patient = await state.judge(lambda reader: records.patient_of(reader, known))
    return _Old(record, known, patient, await state.judge(lambda reader: records.is_erased(reader, known)))


def _all_places(record: records.Record) -> set[bytes]:
    return {record.compartment, *record.also}


async def _classes(session: Session, record: records.Record, class_map: ClassMap | None) -> tuple[int, ...]:
    """Return a record's sensitivity categories."""
    if class_map is not None:
        found = [class_map.class_of(place) for place in _all_places(record)]
        return tuple(sorted(code for code in found if code is not None))
    known = await session.state(records.COMPARTMENTS, record.compartment)
    if known is None or not known.general:
        raise Refused("records.class_map_missing", "the record is sensitive: give the patient's wallet")
    return (GENERAL,)


async def _places(
    session: Session, patient: bytes, classes: Sequence[int], class_map: ClassMap | None
) -> set[bytes]:
    """Return the patient's compartments for these sensitivity categories."""
    sensitive = [code for code in classes if code != GENERAL]
    if not sensitive:
        return {(await recording.general_compartment(session, patient))[0]}
    if class_map is None:
        raise Refused("records.class_map_missing", patient.hex())
    return {class_map.compartment(code) for code in sensitive}


async def _require_unheld(session: Session, old: _Old) -> None:
    """Reject a record under legal hold, because it would remain next to its replacement."""
    now_ms = await session.tip_ms()
    holds = await CertifiedState(session.rpc).judge(
        lambda reader: retention.holds_on(reader, old.patient, now_ms)
    )
    for identifier, hold in holds:
        if retention.covers(hold, old.record):
            raise Refused(
                "records.held", f"the record is retained by hold {identifier.hex()} of {hold.holder.hex()}"
            )


async def _open(
    session: Session, old: _Old, wallet: Wallet | None, custodians: Sequence[RpcClient]
) -> Opened:
    if old.record.author == session.identity:
        return await open_own(session, old.identifier, old.record)
    if wallet is None:
        raise Refused("erasure.not_yours", old.identifier.hex())
    patient = as_patient(session, wallet)
    asked = await reading.request(patient, "PATRQT", record_ids=[old.identifier])
    if not asked.allowed:
        raise Refused("access.not_allowed", asked.decision.verdicts[0].basis)
    return (await reading.fetch(patient, asked, *custodians))[0]


async def open_own(session: Session, identifier: bytes, record: records.Record) -> Opened:
    """Decrypt a record that the session's institution authored, using its own node and key.

    Args:
        identifier: The record's id.
        record: The record's state entry.

    Returns:
        The record's payload and header.

    Raises:
        Refused: `vault.unknown`, `rpc.unauthorised` without the node's token, or `sealing.*`.
    """
    envelope = await session.rpc.get_envelope(record.envelope)
    context = Context(session.chain_id, identifier, record.compartment, record.epoch, record.author)
    verify_anchor(envelope, context, record.anchor)
    opened = sealing.open_as_author(envelope, context, session.wallet.point_secret)
    return Opened(identifier, opened.payload, opened.header)


async def _erase(session: Session, old: _Old, wallet: Wallet | None) -> erasure_types.ErasureVerdict:
    """Request the old record's erasure or carry out a pending one, as the patient if possible and otherwise as the
    author.
    """
    who = session if wallet is None else as_patient(session, wallet)
    identifier = own_id(who.wallet, "erasure of a moved record", old.identifier)
    known = await session.state(erasure_types.ERASURES, identifier)
    if known is None and not old.is_erased:
        verdict, _ = await erasing.request(
            who, BASIS, patient=old.patient, record_ids=[old.identifier], identifier=identifier
        )
        return verdict
    if known is None:  # the other party (patient or author) already erased it
        return erasure_types.ErasureVerdict(identifier, "carried-out", 0, [], [])
    if known.outcome == "pending" and await session.tip_ms() >= known.due_ms:
        verdict, _ = await erasing.carry_out(who, identifier)
        return verdict
    return erasure_types.ErasureVerdict(identifier, known.outcome, known.due_ms, known.kept, known.holders)


def _mark(opened: Opened) -> bytes:
    """Return a short hash of the author's signature, which only readers of the record can compute."""
    return _MARK.digest(opened.header.signature)[:ID_BYTES]


def _note(new: bytes, old: _Old, named: tuple[str, bytes], mover: bytes, time_ms: int) -> bytes:
    """Build the FHIR Provenance resource that links the new record to the old one."""
    recorded = datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")
    return json.dumps(
        {
            "resourceType": NOTE_TYPE,
            "target": [_reference(RECORD_SYSTEM, new)],
            "recorded": recorded,
            "agent": [{"who": _reference(IDENTITY_SYSTEM, mover)}],
            "entity": [
                {
                    "role": "revision",
                    "what": _reference(*named),
                    "agent": [{"who": _reference(IDENTITY_SYSTEM, old.record.author)}],
                }
            ],
        }
    ).encode()


def _reference(system: str, identifier: bytes) -> dict[str, Any]:
    return {"identifier": {"system": system, "value": identifier.hex()}}


def _named(opened: Opened) -> tuple[tuple[str, bytes], tuple[str, bytes]]:
    """Return a Provenance note's references to the old and new record, or empty references for any other record."""
    nothing = ("", b"")
    if opened.header.fields.resource_type != NOTE_TYPE or len(opened.payload) > NOTE_BYTES_MAX:
        return nothing, nothing
    try:
        refuse_repeated(opened.payload, "the note")
        said = json.loads(opened.payload)
        (target,), (entity,) = said["target"], said["entity"]
        if entity["role"] != "revision":
            return nothing, nothing
        old, new = (one["identifier"] for one in (entity["what"], target))
        return (str(old["system"]), bytes.fromhex(old["value"])), (
            str(new["system"]),
            bytes.fromhex(new["value"]),
        )
    except (Refused, ValueError, LookupError, TypeError, RecursionError):
        return nothing, nothing
