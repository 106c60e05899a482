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
import tempfile
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.content_ids import content_ids_in, move_erasure_id, with_copies
from consilium.client.crypto import records as sealing
from consilium.client.crypto.envelope import Context, HeaderFields, verify_anchor
from consilium.client.documents import part2_notice
from consilium.client.documents.listings import parse_object
from consilium.client.follow_ups import with_coverage
from consilium.client.linking.accounts import as_patient
from consilium.client.operations.charts import access as reading, erasure as erasing, files
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.charts.parts import family_of
from consilium.client.operations.charts.record_links import links_of
from consilium.client.operations.records import contents, records as recording, writing
from consilium.client.operations.records.moved_images import ImageRenamer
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
from consilium.formats.dicom.layout import batches_of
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
    contest it until `due_ms`, and only she and the author can read the old record. Repeating the move after that
    time, or at any time with the patient's wallet, carries out the erasure. `read_by` lists who was allowed to
    read the old record, oldest first. `left` lists the parts that stayed where they were, such as a specimen
    that other results need. A call finds them only while the old record exists.
    """

    old: bytes
    record: bytes
    patient: bytes
    erasure: erasure_types.ErasureVerdict
    read_by: tuple[ReadBy, ...]
    left: tuple[bytes, ...] = ()

    @property
    def is_done(self) -> bool:
        """Whether the old record has been erased."""
        return self.erasure.outcome == "carried-out"


@dataclass(frozen=True, slots=True)
class _Original:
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

    Its own results and files follow it to another account, or from the general category to a sensitive one.
    With both wallets, so does an HL7 v2 or C-CDA original that has no other record. Any other original that contains
    the record is erased from the wrong chart without a copy. A study's copied files name only the new account.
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
    original = await _load_original(session, record)
    _require_mover(session, original, wallet)
    source_class_map = None if wallet is None else await recording.class_map_from(session, wallet)
    codes = (
        tuple(sorted({*classes}))
        if classes is not None
        else await _classes(session, original.record, source_class_map)
    )
    target_patient = to.identity if isinstance(to, Wallet) else to or original.patient
    target_class_map = (
        await recording.class_map_from(session, to) if isinstance(to, Wallet) else source_class_map
    )
    if target_patient != original.patient and not isinstance(to, Wallet):
        target_class_map = None
    new_id, note_id = made_of(session.wallet, record)
    target_compartments = await _target_compartments(session, target_patient, codes, target_class_map)
    replacement = await session.state(records.RECORDS, new_id)
    version = await session.state(corrections.VERSIONS, record)
    if version is not None and version.later is not None:
        raise Refused(
            "corrections.outdated",
            f"record {version.later.hex()} has replaced this record; move that one instead",
        )
    left_ids, withdrawn_ids = list[bytes](), list[bytes]()
    if replacement is None:
        if original.is_erased:
            raise Refused("erasure.erased", record.hex())
        if target_compartments == _all_compartments(original.record):
            raise Refused("records.same_place", record.hex())
        await _require_no_hold(session, original)
    elif _all_compartments(replacement) != target_compartments:
        raise Refused(
            "records.moved_already",
            f"this record was already moved to record {new_id.hex()}; move that one instead",
        )
    is_relabelled = target_patient == original.patient
    if not original.is_erased:
        decrypted_record = await _open(session, original, wallet, custodians)
        has_wallets = wallet is not None and isinstance(to, Wallet)
        part_ids, left_ids, withdrawn_ids = await _parts_to_move(
            session, original, decrypted_record, wallet, codes if is_relabelled else None, has_wallets
        )
        for part_id in () if is_relabelled else part_ids:  # A refusal must come before the first change.
            part = await _load_original(session, part_id)
            part_codes = await _classes(session, part.record, source_class_map)
            await _target_compartments(session, target_patient, part_codes, target_class_map)
        for part_id in part_ids:
            part_classes = codes if is_relabelled else None
            await move(
                session, part_id, part_classes, wallet=wallet, to=to, custodians=custodians, vaults=vaults
            )
    if replacement is None:
        now_ms = await session.tip_ms()
        original_reference = (
            (RECORD_SYSTEM, record)
            if target_patient == original.patient
            else (MARK_SYSTEM, _signature_hash(decrypted_record))
        )
        target_wallet = (
            to if isinstance(to, Wallet) else wallet if target_patient == original.patient else None
        )
        if target_wallet is not None:  # a confirmed record stays confirmed after the move
            await writing.invite(as_patient(session, target_wallet), session.identity)
        payload, copy_ids = decrypted_record.payload, {}
        header = part2_notice.labelled(decrypted_record.header.fields, codes)
        open_copy = partial(
            _content_copy, session, original, header=header, wallet=wallet, custodians=custodians
        )
        renamer = ImageRenamer(target_patient, open_copy)
        if header.resource_type == "ImagingStudy" and not is_relabelled:
            await renamer.prepare(batches_of(parse_object(payload)))
        for content_id in content_ids_in(payload):
            copy = renamer.renamed(content_id, await open_copy(content_id))
            place = await recording.place_for(session, target_patient, codes, target_class_map)
            await contents.store_contents(session, place, [copy], Path(tempfile.gettempdir()))
            copy_ids[content_id] = copy.record_id
        payloads = [
            Payload(with_copies(payload, copy_ids), decrypted_record.header.fields, codes, new_id),
            Payload(
                _provenance_note(new_id, original, original_reference, session.identity, now_ms),
                _NOTE_HEADER,
                codes,
                note_id,
            ),
        ]
        try:
            await recording.import_records(
                session, target_patient, payloads, class_map=target_class_map, vaults=vaults
            )
        except Refused as refusal:
            # Certified state lags by one block, so an earlier call may have just anchored the record.
            if refusal.code != "records.id_taken":
                raise
    for withdrawn_id in withdrawn_ids:
        if (await withdraw(session, withdrawn_id, wallet)).outcome not in ("pending", "carried-out"):
            left_ids.append(withdrawn_id)
    erasure_verdict = await _erase(session, original, wallet)
    return Moved(
        record, new_id, target_patient, erasure_verdict, await read_by(session, record), tuple(left_ids)
    )


async def withdraw(
    session: Session, record: bytes, wallet: Wallet | None = None
) -> erasure_types.ErasureVerdict:
    """Erase a record as a move does, but without a copy. Other institutions lose it while the erasure waits.

    Args:
        record: The record's id.
        wallet: The patient's wallet, which makes the erasure immediate. Without it, repeat the call after `due_ms`.

    Returns:
        The erasure's verdict.
    """
    return await _erase(session, await _load_original(session, record), wallet)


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
    original = await _load_original(session, record)
    return (await readers_of(session, original.patient, {record: original.record}))[record]


async def replaced(session: Session, opened: Sequence[Opened]) -> dict[bytes, bytes]:
    """Map each moved record among these decrypted records to its replacement.

    Only a note by the record's own author counts, so that other authors cannot hide a record.

    Args:
        opened: The decrypted records, which must include the original, the replacement and the note.

    Returns:
        The replacement's id for each moved record's id.
    """
    ids_by_reference = {(RECORD_SYSTEM, record.record): record.record for record in opened}
    ids_by_reference |= {(MARK_SYSTEM, _signature_hash(record)): record.record for record in opened}
    replacements = {}
    for record in opened:
        old_id, new_id = (ids_by_reference.get(reference) for reference in _note_references(record))
        if old_id is None or new_id is None:
            continue
        ledger_records = [
            await session.state(records.RECORDS, identifier) for identifier in (old_id, new_id, record.record)
        ]
        if (
            len(
                {
                    ledger_record.author if ledger_record is not None else None
                    for ledger_record in ledger_records
                }
            )
            == 1
        ):
            replacements[old_id] = new_id
    return replacements


# --- internal ---------------------------------------------------------------------------------------------------------

_NOTE_HEADER: Final = HeaderFields(NOTE_TYPE, "", "application/fhir+json")


def _require_mover(session: Session, original: _Original, wallet: Wallet | None) -> None:
    """Check that the institution may move the record, given the wallet that it has."""
    record = original.identifier
    if wallet is not None and wallet.identity != original.patient:
        raise Refused(
            "erasure.unknown_record",
            f"record {record.hex()} does not belong to patient {wallet.identity.hex()}",
        )
    if original.record.author == original.patient:  # The copy would appear as the institution's own record.
        raise Refused(
            "erasure.not_yours",
            f"record {record.hex()} is patient-supplied; the patient can erase it and add it again",
        )
    if wallet is None and original.record.author != session.identity:
        raise Refused(
            "erasure.not_yours",
            f"record {record.hex()} was written by {original.record.author.hex()}; moving it needs the patient's "
            "wallet",
        )


async def _load_original(session: Session, record_id: bytes) -> _Original:
    state = CertifiedState(session.rpc)
    ledger_record = await session.state(records.RECORDS, record_id)
    if ledger_record is None:
        raise Refused("erasure.unknown_record", record_id.hex())
    patient = await state.judge(lambda reader: records.patient_of(reader, ledger_record))
    return _Original(
        record_id,
        ledger_record,
        patient,
        await state.judge(lambda reader: records.is_erased(reader, ledger_record)),
    )


async def _parts_to_move(
    session: Session,
    original: _Original,
    record: Opened,
    wallet: Wallet | None,
    new_classes: Sequence[int] | None,
    has_wallets: bool,
) -> tuple[list[bytes], list[bytes], list[bytes]]:
    """Return the parts that follow a record, those that stay, and the originals that must leave without a copy.

    Without `new_classes`, the record moves to another account.
    A part keeps its category if it is sensitive already, so no move lowers a part's protection. An original is
    restricted, so moving it needs the wallets of both accounts.
    """
    links = links_of(record.header.fields, record.payload)
    if new_classes is not None and (
        set(new_classes) == {GENERAL} or not (links.results or links.attachments)
    ):
        return [], [], []
    reader = (
        session
        if wallet is None or original.record.author == session.identity
        else as_patient(session, wallet)
    )
    family = await family_of(reader, original.patient, [original.identifier])
    selection = family.select("move" if new_classes is None else "relabel")
    general_id, _, _ = await recording.general_compartment(session, original.patient)
    chart = family.chart
    # Only the record's direct parts are listed, because each of them takes its own.
    direct_ids = chart.versions(
        target_id
        for name in (*links.results, *links.attachments)
        for target_id in chart.targets(original.identifier, name)
    )
    movable_ids = ((family.results | family.files) & direct_ids) | (
        family.originals if has_wallets else frozenset()
    )
    moved_ids = {
        part_id
        for part_id in selection.taken & movable_ids
        if new_classes is None
        or (chart.lines[part_id].compartment == general_id == original.record.compartment)
    }
    left_ids = (selection.left | family.originals) - moved_ids
    withdrawn_ids = left_ids & family.originals if new_classes is None else frozenset()

    def current(part_ids: Collection[bytes]) -> list[bytes]:
        """Put originals first, because a result that moved before its original would withdraw it."""
        current_ids = (part_id for part_id in part_ids if chart.lines[part_id].later is None)
        return sorted(current_ids, key=lambda part_id: (part_id not in family.originals, part_id))

    return current(moved_ids), current(left_ids - withdrawn_ids), current(withdrawn_ids)


def _all_compartments(record: records.Record) -> set[bytes]:
    return {record.compartment, *record.also}


async def _classes(session: Session, record: records.Record, class_map: ClassMap | None) -> tuple[int, ...]:
    """Return a record's sensitivity categories."""
    if class_map is not None:
        class_codes = [class_map.class_of(compartment) for compartment in _all_compartments(record)]
        return tuple(sorted(code for code in class_codes if code is not None))
    compartment_entry = await session.state(records.COMPARTMENTS, record.compartment)
    if compartment_entry is None or not compartment_entry.general:
        raise Refused("records.class_map_missing", "the record is sensitive: give the patient's wallet")
    return (GENERAL,)


async def _target_compartments(
    session: Session, patient: bytes, classes: Sequence[int], class_map: ClassMap | None
) -> set[bytes]:
    """Return the patient's compartments for these sensitivity categories."""
    sensitive_codes = [code for code in classes if code != GENERAL]
    if not sensitive_codes:
        return {(await recording.general_compartment(session, patient))[0]}
    if class_map is None:
        raise Refused("records.class_map_missing", patient.hex())
    return {class_map.compartment(code) for code in sensitive_codes}


async def _require_no_hold(session: Session, original: _Original) -> None:
    """Reject a record under legal hold, because it would remain next to its replacement."""
    now_ms = await session.tip_ms()
    holds = await CertifiedState(session.rpc).judge(
        lambda reader: retention.holds_on(reader, original.patient, now_ms)
    )
    for hold_id, hold in holds:
        if retention.covers(hold, original.record):
            raise Refused(
                "records.held", f"the record is retained by hold {hold_id.hex()} of {hold.holder.hex()}"
            )


async def _open(
    session: Session, original: _Original, wallet: Wallet | None, custodians: Sequence[RpcClient]
) -> Opened:
    if original.record.author == session.identity:
        return await open_own(session, original.identifier, original.record)
    if wallet is None:
        raise Refused("erasure.not_yours", original.identifier.hex())
    patient_session = as_patient(session, wallet)
    access_request = await reading.request(patient_session, "PATRQT", record_ids=[original.identifier])
    if not access_request.allowed:
        raise Refused("access.not_allowed", access_request.decision.verdicts[0].basis)
    return (await reading.fetch(patient_session, access_request, *custodians))[0]


async def _content_copy(
    session: Session,
    owner: _Original,
    content_id: bytes,
    header: HeaderFields,
    wallet: Wallet | None,
    custodians: Sequence[RpcClient],
) -> contents.Content:
    content = await _load_original(session, content_id)
    if (content.patient, content.record.author) != (owner.patient, owner.record.author):
        raise Refused("erasure.not_yours", f"record {owner.identifier.hex()} names another record's content")
    if wallet is None or content.record.author == session.identity:
        return contents.copy_of(*await contents.own_key(session, content_id, content.record), header)
    patient_session = as_patient(session, wallet)
    asked = await reading.request(patient_session, "PATRQT", record_ids=[content_id])
    released = await files.release(patient_session, asked, custodians, content_id)
    return contents.copy_of(released.key, released.sources(asked), header)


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
    decrypted_record = sealing.open_as_author(envelope, context, session.wallet.point_secret)
    return Opened(identifier, decrypted_record.payload, decrypted_record.header)


async def _erase(
    session: Session, original: _Original, wallet: Wallet | None
) -> erasure_types.ErasureVerdict:
    """Request the old record's erasure or carry out a pending one, as the patient if possible and otherwise as the
    author.
    """
    requester = session if wallet is None else as_patient(session, wallet)
    erasure_id = own_id(requester.wallet, "erasure of a moved record", original.identifier)
    erasure = await session.state(erasure_types.ERASURES, erasure_id)
    if erasure is None:  # Only an earlier release uses the id without a checksum.
        erasure_id = with_coverage(erasure_id, "all-parts")
        erasure = await session.state(erasure_types.ERASURES, erasure_id)
    if (
        erasure is None and wallet is None
    ):  # Under this id, custodians refuse the record while its erasure waits.
        public_id = move_erasure_id(original.identifier)
        public_erasure = await session.state(erasure_types.ERASURES, public_id)
        if public_erasure is None or public_erasure.requested_by == session.identity:
            erasure_id, erasure = public_id, public_erasure
    if erasure is None and not original.is_erased:
        verdict, _ = await erasing.request(
            requester,
            BASIS,
            patient=original.patient,
            record_ids=[original.identifier],
            identifier=erasure_id,
            keeps_binaries=True,
        )
        return verdict
    if erasure is None:  # the other party (patient or author) already erased it
        return erasure_types.ErasureVerdict(erasure_id, "carried-out", 0, [], [])
    if erasure.outcome == "pending" and await session.tip_ms() >= erasure.due_ms:
        verdict, _ = await erasing.carry_out(requester, erasure_id)
        return verdict
    return erasure_types.ErasureVerdict(
        erasure_id, erasure.outcome, erasure.due_ms, erasure.kept, erasure.holders
    )


def _signature_hash(record: Opened) -> bytes:
    """Return a short hash of the author's signature, which only readers of the record can compute."""
    return _MARK.digest(record.header.signature)[:ID_BYTES]


def _provenance_note(
    new_id: bytes, original: _Original, original_reference: tuple[str, bytes], mover_id: bytes, time_ms: int
) -> bytes:
    """Build the FHIR Provenance resource that links the new record to the old one."""
    recorded = datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")
    return json.dumps(
        {
            "resourceType": NOTE_TYPE,
            "target": [_reference(RECORD_SYSTEM, new_id)],
            "recorded": recorded,
            "agent": [{"who": _reference(IDENTITY_SYSTEM, mover_id)}],
            "entity": [
                {
                    "role": "revision",
                    "what": _reference(*original_reference),
                    "agent": [{"who": _reference(IDENTITY_SYSTEM, original.record.author)}],
                }
            ],
        }
    ).encode()


def _reference(system: str, identifier: bytes) -> dict[str, Any]:
    return {"identifier": {"system": system, "value": identifier.hex()}}


def _note_references(record: Opened) -> tuple[tuple[str, bytes], tuple[str, bytes]]:
    """Return a Provenance note's references to the old and new record, or empty references for any other record."""
    empty_reference = ("", b"")
    if record.header.fields.resource_type != NOTE_TYPE or len(record.payload) > NOTE_BYTES_MAX:
        return empty_reference, empty_reference
    try:
        refuse_repeated(record.payload, "the note")
        provenance = json.loads(record.payload)
        (target,), (entity,) = provenance["target"], provenance["entity"]
        if entity["role"] != "revision":
            return empty_reference, empty_reference
        old_identifier, new_identifier = (reference["identifier"] for reference in (entity["what"], target))
        return (str(old_identifier["system"]), bytes.fromhex(old_identifier["value"])), (
            str(new_identifier["system"]),
            bytes.fromhex(new_identifier["value"]),
        )
    except Refused, ValueError, LookupError, TypeError, RecursionError:
        return empty_reference, empty_reference
