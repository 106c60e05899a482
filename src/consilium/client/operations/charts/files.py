"""Upload and download large files, such as images and exports, as streams that resume after a crash or lost
connection.

Upload encrypts the file to a staged copy, sends it to the author's node, and anchors it once it is stored durably.
The patient's custodians then fetch it from that node automatically.

Download gets a partial decryption from each custodian and the envelope from one of them, starting at any offset.
Each piece is authenticated before it is written, and the file gets its final name only after it matches the
on-chain anchor. The size limit FILE_BYTES_MAX is checked first.
"""

from __future__ import annotations

import asyncio
import contextlib
import mimetypes
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.content_ids import listing_id
from consilium.client.continuations import standing_of
from consilium.client.crypto.envelope import RESOURCE_ID_CHARS_MAX, Context, HeaderFields, Seals, SignedHeader
from consilium.client.crypto.record_streams import (
    PREVIEW_BYTES,
    Evidence,
    ResumableDecryptor,
    seal_pieces,
    split_head,
)
from consilium.client.crypto.records import data_key_with_partials
from consilium.client.crypto.release import Partial, open_release
from consilium.client.custody import institutions, resharing, routing
from consilium.client.custody.encrypted_files import Note, Sealer, StagedFile, envelope_bytes, fingerprint
from consilium.client.custody.partial_files import PartFile, part_bytes
from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.client.custody.record_keys import RangeSource, RecordKey
from consilium.client.documents import listings, part2_notice
from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import Asked, release_digest
from consilium.client.operations.charts.decisions import ENDED, KeptDecisions
from consilium.client.operations.records.corrections import correction_operations
from consilium.client.operations.records.records import author_of, place_for
from consilium.client.operations.records.writing import announce_corrections
from consilium.client.request_keys import request_key
from consilium.client.rpc import Committed, RpcClient
from consilium.client.rpc.proxy import open_record
from consilium.client.rpc.streaming import put_rest, received_of, vault_room
from consilium.client.session import Session, new_id, slices
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.records import records
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Transaction, Verified
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import is_outage, may_pass_soon

FILE_BYTES_MAX: Final = 60 * 1024**3
"""The largest file. After encryption and padding it still fits the vaults' `STREAM_BYTES_MAX`."""
LISTED_BYTES_MIN: Final = 16 * 1024**2
"""From this size a file gets a listing, so that charts need not wait for custodians to copy it before they list it."""
ATTEMPTS_MAX: Final = 8
"""The maximum number of consecutive transfer attempts without progress."""
BACKOFF: Final = Retry(first_s=0.5, max_s=8.0)
ANCHOR_WAIT_S: Final = 5.0
TYPES: Final = {".dcm": "application/dicom", ".ndjson": "application/fhir+ndjson"}

Progress = Callable[[int, int], None]
"""A progress callback that receives the completed and total byte counts."""


def _ignore_progress(done_bytes: int, total_bytes: int) -> None:
    pass


@dataclass(frozen=True, slots=True)
class ReadFile:
    """A record that was downloaded and decrypted to a file. It is the file counterpart of `access.Opened`."""

    record: bytes
    path: Path
    size: int
    sha256: str
    header: SignedHeader
    written: writing.Written | None = None
    evidence: Evidence | None = None

    @property
    def notice(self) -> str | None:
        """The legal notice (42 CFR part 2) that must accompany the record, or None."""
        return part2_notice.notice_of(self.header.fields)


@dataclass(frozen=True, slots=True)
class SentFile:
    """A file that was uploaded and anchored as a record."""

    record: bytes
    size: int
    envelope: bytes
    transaction: bytes
    height: int


class ReleasedKey(NamedTuple):
    """A record's key, with the reader's signature and the custodians that serve its envelope."""

    key: RecordKey
    signature: bytes
    custodians: list[RpcClient]

    def sources(self, asked: Asked) -> list[RangeSource]:
        """Return a source of the envelope's ranges for each custodian."""

        async def read_range(custodian: RpcClient, start: int, end: int) -> bytes:
            record_id = self.key.context.record
            async with open_record(
                custodian, asked.transaction, record_id, self.signature, start, end
            ) as download:
                return b"".join([piece async for piece in download.pieces])

        return [partial(read_range, custodian) for custodian in self.custodians]


class _Source(NamedTuple):
    """A custodian that releases the record."""

    custodian: RpcClient
    partial: Partial
    beginning: bytes


def header_of(source: Path) -> HeaderFields:
    """Build a record header from a file name: the guessed media type, and the truncated name as `resource_id`.

    Args:
        source: The file's path. The file is not read.

    Returns:
        The header of a `Binary` record. An unknown type becomes `application/octet-stream`.
    """
    media_type = TYPES.get(source.suffix.lower()) or mimetypes.guess_file_type(source.name)[0]
    return HeaderFields(
        "Binary", source.name[:RESOURCE_ID_CHARS_MAX], media_type or "application/octet-stream"
    )


async def send(
    session: Session,
    patient: bytes,
    source: Path,
    header: HeaderFields | None = None,
    progress: Progress = _ignore_progress,
    *,
    classes: tuple[int, ...] = (GENERAL,),
    class_map: ClassMap | None = None,
    scratch: Path | None = None,
    corrects: bytes | None = None,
) -> SentFile:
    """Encrypt a file to a patient's compartment, store it on the institution's node and anchor it.

    Args:
        session: The author's session, whose client must have the node's token.
        patient: The patient's id.
        source: The file to send.
        header: The record header. By default it is derived from the file name.
        progress: The progress callback.
        classes: The sensitivity categories, as in `records.place_for`.
        class_map: The patient's category map.
        scratch: A folder with space for a copy of the file, from which a retry resumes. The default is the file's
            folder.
        corrects: The author's record that the file replaces. The ledger accepts such a file during a ban.

    Returns:
        The anchored record and its transaction.

    Raises:
        Refused: `sealing.too_large`, `cli.no_room` or `vault.no_room` before the upload, `corrections.*`, and as
            `records.import_records`.
    """
    rpc = session.rpc
    size = await asyncio.to_thread(_size, source)
    vault_space = await vault_room(rpc.urls[0], rpc.token, rpc.tls)
    sealed_bytes = envelope_bytes(size)
    if size > FILE_BYTES_MAX or sealed_bytes > vault_space.envelope_bytes_max:
        raise Refused(
            "sealing.too_large",
            f"{source}: {size} bytes; a file has at most {FILE_BYTES_MAX}, and this vault accepts "
            f"{vault_space.envelope_bytes_max} after encryption",
        )
    author = await author_of(session)
    destination = await place_for(session, patient, classes, class_map)
    header_fields = part2_notice.labelled(header or header_of(source), classes)
    encryption_targets = b"".join(
        (session.chain_id, author.institution, destination.point, codec.encode(header_fields))
    )

    def sealer(record_id: bytes, fields: HeaderFields = header_fields) -> Sealer:
        context = Context(
            session.chain_id, record_id, destination.compartment, destination.epoch, author.institution
        )
        return lambda pieces, length: seal_pieces(
            pieces, length, context, destination.point, author.keys, destination.custodians, fields
        )

    with await asyncio.to_thread(StagedFile, source, scratch or source.parent) as staged_file:
        source_fingerprint = await asyncio.to_thread(fingerprint, source, encryption_targets)
        resume_state = await asyncio.to_thread(staged_file.load_note, source_fingerprint)
        if resume_state is None:
            if sealed_bytes > vault_space.free:
                raise Refused(
                    "vault.no_room",
                    f"the vault needs {sealed_bytes} bytes, but only {vault_space.free} are free",
                )
            record_id = new_id()
            resume_state = await asyncio.to_thread(
                staged_file.seal, source_fingerprint, record_id, new_id(), sealer(record_id)
            )
        committed = await _anchored(session, resume_state)
        if committed is None:
            await _upload(rpc, resume_state.digest, staged_file, progress)
            seals_by_record = {resume_state.record: Seals(resume_state.digest, resume_state.anchor)}
            if size >= LISTED_BYTES_MIN and "json" not in header_fields.media_type:  # JSON may be a resource.
                listing = listings.file_listing(resume_state.record, header_fields, size)
                seal_listing = sealer(listing_id(resume_state.record), listings.listing_header(header_fields))
                listing_pieces, listing_seals = seal_listing(iter([listing]), len(listing))
                await rpc.put_envelopes([b"".join(listing_pieces)])
                seals_by_record[listing_id(resume_state.record)] = listing_seals()

            async def save_transaction(signed_transaction: Verified[Transaction]) -> None:
                await asyncio.to_thread(staged_file.save_transaction, resume_state, signed_transaction.id)

            closing = await correction_operations(
                session, {resume_state.record: corrects} if corrects else {}
            )
            announcements = await announce_corrections(
                session, patient, resume_state.bundle, list(seals_by_record), closing
            )
            anchors = destination.anchors(resume_state.bundle, seals_by_record)
            first_batch, *notifications = slices([*announcements, *anchors, *closing])
            committed = await session.submit(first_batch, certified=True, keep=save_transaction)
            for batch in notifications:
                await session.submit(batch)
        # The vault may have dropped an earlier attempt's upload just before its anchor arrived.
        await _upload(rpc, resume_state.digest, staged_file, lambda done, total: None)
        await asyncio.to_thread(staged_file.delete)
        return SentFile(resume_state.record, size, resume_state.digest, committed.id, committed.height)


def _size(source: Path) -> int:
    try:
        file_stat = source.stat()
    except OSError as error:
        raise Refused("cli.unreadable", f"{source}: {error.strerror}") from None
    if not stat.S_ISREG(file_stat.st_mode):
        raise Refused("cli.unreadable", f"{source}: not a file")
    return file_stat.st_size


async def _anchored(session: Session, resume_state: Note) -> Committed | None:
    """Return the transaction that anchored the record if an earlier attempt succeeded without seeing the result."""
    if resume_state.transaction is None:
        return None
    try:
        committed = await session.rpc.wait(resume_state.transaction, ANCHOR_WAIT_S, certified=True)
    except Refused as refusal:
        if refusal.code not in ("rpc.timeout", "transaction.unknown"):
            raise
        return None
    return committed if await session.state(records.RECORDS, resume_state.record) is not None else None


async def _upload(rpc: RpcClient, digest: bytes, staged_file: StagedFile, progress: Progress) -> None:
    """Upload until the vault has the whole envelope, resuming after lost connections."""
    url, token = rpc.urls[0], rpc.token
    failures, previous_bytes = 0, -1
    while True:
        upload_status = await received_of(url, digest, token, rpc.tls)
        progress(min(upload_status.bytes, staged_file.size), staged_file.size)
        if upload_status.whole:
            return
        failures = 0 if upload_status.bytes > previous_bytes else failures + 1
        previous_bytes = upload_status.bytes

        async def remaining_pieces(start: int) -> AsyncIterator[bytes]:
            sent_bytes = start
            async for piece in staged_file.read_from(start):
                yield piece
                sent_bytes += len(piece)
                progress(sent_bytes, staged_file.size)

        try:
            await put_rest(
                url,
                digest,
                token,
                remaining_pieces(upload_status.bytes),
                upload_status.bytes,
                staged_file.size,
                rpc.tls,
            )
        except Refused as refusal:
            if not (is_outage(refusal) and may_pass_soon(refusal)) or failures == ATTEMPTS_MAX:
                raise
            await asyncio.sleep(BACKOFF.delay_s(failures + 1))


async def read(
    session: Session,
    custodians: Sequence[RpcClient],
    purpose: str,
    record: bytes,
    target: Path,
    progress: Progress = _ignore_progress,
    *,
    application: bytes | None = None,
    automated: bool = False,
    asked: Asked | None = None,
    decisions: KeptDecisions | None = None,
) -> ReadFile:
    """Request access to a record and download it to `target`, replacing any existing file.

    After a crash, calling this again resumes the download under the same decision while it is valid.

    Args:
        custodians: The custodians to fetch from.
        purpose: The purpose of use code.
        record: The record's id.
        target: The path to write.
        progress: Called with (bytes done, total bytes) during the download.
        application: The id of the application to name in the access log.
        automated: Whether the access log marks the read as automated.
        asked: An existing decision to try first.
        decisions: A store for decisions. If given, the caller must call its `forget_all` at the end.

    Returns:
        The file's path, size, hash and record header.

    Raises:
        Refused: `access.not_allowed` if the ledger denies access, and as `fetch`.
    """
    decision_store = decisions or KeptDecisions(target.parent)
    while True:
        previous_bytes = part_bytes(target)
        if asked is None:
            asked = await decision_store.request(
                session, purpose, record_ids=[record], application=application, automated=automated
            )
        try:
            downloaded_file = await fetch(session, asked, custodians, record, target, progress)
        except Refused as refusal:
            # A download may outlast its decision, so request a new one if there was progress.
            if refusal.code not in ENDED:
                raise
            if not decision_store.ended(asked, refusal) and part_bytes(target) <= previous_bytes:
                raise
            asked = None
        else:
            if decisions is None:
                decision_store.forget_all()
            return downloaded_file


async def fetch(
    session: Session,
    asked: Asked,
    custodians: Sequence[RpcClient],
    record: bytes,
    target: Path,
    progress: Progress = _ignore_progress,
) -> ReadFile:
    """Download a record that a decision allows to `target`, replacing any existing file.

    If `custodians` is empty, all institutions are asked through the session's node. An interrupted download stays in
    a `.part` file, from which the next attempt resumes.

    Args:
        asked: The access decision from `access.request`.
        custodians: The custodians to fetch from.
        record: The record's id.
        target: The path to write.
        progress: Called with (done, total) during the download.

    Returns:
        The file's path, size, hash and record header.

    Raises:
        Refused: as `access.fetch`, `cli.no_room` before the download, `cli.unwritable`, `rpc.*`.
    """
    released = await release(session, asked, custodians, record)
    decryptor = await asyncio.to_thread(released.key.decryptor)
    with await asyncio.to_thread(PartFile, target) as part_file:
        await asyncio.to_thread(part_file.resume, decryptor)
        download = _Download(asked, record, released.signature, released.custodians, progress)
        is_resumed = part_file.size > 0
        try:
            await download.run(decryptor, part_file)
        except Refused as refusal:
            if refusal.code not in ("sealing.damaged", "sealing.wrong_anchor"):
                raise
            await asyncio.to_thread(part_file.clear)
            if not is_resumed:
                raise
            # The partial file may have belonged to another record, so download from the start.
            await download.run(await asyncio.to_thread(released.key.decryptor), part_file)
        await asyncio.to_thread(part_file.finish)
        writing_basis = await CertifiedState(session.rpc).judge(partial(standing_of, record_id=record))
        return ReadFile(
            record,
            target,
            part_file.size,
            part_file.sha256,
            decryptor.header,
            writing_basis,
            decryptor.evidence,
        )


async def release(
    session: Session, asked: Asked, custodians: Sequence[RpcClient], record: bytes
) -> ReleasedKey:
    """Obtain the key and the header of a record that a decision allows, without downloading its content.

    Args:
        asked: The access decision from `access.request`.
        custodians: The custodians to ask, or none for all institutions.
        record: The record's id.

    Returns:
        The key, and the custodians from which the envelope can be downloaded.

    Raises:
        Refused: as `access.fetch`.
    """
    record_entry = await session.state(records.RECORDS, record)
    if record_entry is None or reading.verdict_of(asked, record, record_entry) is None:
        raise Refused("access.not_allowed", f"the access decision does not cover record {record.hex()}")
    key = await reading.compartment_key(session, record_entry.compartment, record_entry.epoch)
    context = Context(
        session.chain_id, record, record_entry.compartment, record_entry.epoch, record_entry.author
    )
    signing_key = await request_key(session)
    signature = signing_key.sign(release_digest(session.chain_id, asked.transaction, 0))

    def open_key(sources: Sequence[_Source]) -> RecordKey:
        """Recover the key of the first valid envelope, because a custodian may send a wrong one."""
        error_to_raise = Refused("sealing.too_few_partials", f"record {record.hex()}")
        for source in sources:
            try:
                head = split_head((source.beginning,)).head
                data_key, _ = data_key_with_partials(
                    head, context, key, [responder.partial for responder in sources]
                )
                return RecordKey.of(context, record_entry, data_key, source.beginning)
            except Refused as refusal:
                error_to_raise = refusal
        raise error_to_raise

    custodians = custodians or await institutions.all_nodes(session.rpc)

    async def further_custodians(sources: Sequence[_Source]) -> list[RpcClient]:
        indexes_by_epoch = {
            (record_entry.compartment, record_entry.epoch): {source.partial.index for source in sources}
        }
        return await routing.further_custodians(session, custodians, indexes_by_epoch)

    attempts = reading.copy_attempts()
    while True:
        refusals: list[Refused] = []
        try:
            sources, pending_custodians = await _find_sources(
                asked,
                custodians,
                refusals,
                record,
                signature,
                key.threshold,
                open_key,
                further_custodians,
            )
            record_key = await asyncio.to_thread(open_key, sources)
            break
        except Refused as refusal:
            is_new = reading.lacks_copy(refusal, refusals) and reading.is_being_copied(asked, [record_entry])
            is_reshared = resharing.is_symptom(refusal) and await resharing.overlapped(
                session, asked.decision.time_ms, [(record_entry.compartment, record_entry.epoch)]
            )
            if not (is_new or is_reshared) or not await attempts.pause():
                raise
            key = await reading.compartment_key(session, record_entry.compartment, record_entry.epoch)
    await reading.check_author(session, record_key.header.key, record_entry.author)
    return ReleasedKey(
        record_key, signature, [*(source.custodian for source in sources), *pending_custodians]
    )


async def _find_sources(
    access_request: Asked,
    custodians: Sequence[RpcClient],
    refusals: list[Refused],
    record_id: bytes,
    signature: bytes,
    threshold: int,
    open_decryptor: Callable[[Sequence[_Source]], object],
    further_custodians: Callable[[Sequence[_Source]], Awaitable[Sequence[RpcClient]]],
) -> tuple[list[_Source], tuple[RpcClient, ...]]:
    """Return the first custodians whose responses decrypt the record, and those still pending. Fill `refusals`.

    If only some of the needed custodians release the record, or one lacks its share or envelope, those that
    `further_custodians` returns are asked too. Raises the most relevant custodian error if there are still too few.
    """
    sources: list[_Source] = []
    async with ConcurrentRequests[RpcClient, _Source]() as requests:
        for is_first_round in (True, False):
            if not is_first_round:
                may_help = bool(sources) or any(routing.is_local_fault(refusal.code) for refusal in refusals)
                custodians = (
                    await further_custodians(sources) if may_help and len(sources) < threshold else ()
                )
            for custodian in custodians:
                requests.start(custodian, _fetch_source(access_request, custodian, record_id, signature))
            while (response := await requests.next()) is not None:
                if isinstance(response[1], Refused):
                    refusals.append(response[1])
                    continue
                sources.append(response[1])
                if len(sources) >= threshold:
                    # one response is invalid; another custodian may send a valid one
                    with contextlib.suppress(Refused):
                        await asyncio.to_thread(open_decryptor, sources)
                        return sources, requests.pending_ids
    if len(sources) < threshold:
        raise (
            reading.by_relevance(refusals)[0]
            if refusals
            else Refused("sealing.too_few_partials", f"record {record_id.hex()}")
        )
    return sources, ()


async def _fetch_source(
    access_request: Asked, custodian: RpcClient, record_id: bytes, signature: bytes
) -> _Source:
    """Fetch a custodian's partial decryption and the start of the envelope. Raises Refused if it releases nothing."""
    async with open_record(
        custodian, access_request.transaction, record_id, signature, end=PREVIEW_BYTES
    ) as record_stream:
        released_partials = open_release(
            record_stream.sealed_partials, access_request.ephemeral, access_request.transaction
        )
        if [record_partial.record for record_partial in released_partials.partials] != [record_id]:
            raise Refused(
                "sealing.wrong_request", "a custodian responded with a different record than requested"
            )
        beginning = b"".join([piece async for piece in record_stream.pieces])
    return _Source(custodian, released_partials.partials[0].partial, beginning[:PREVIEW_BYTES])


class _Download(NamedTuple):
    """An envelope download that fails over from one custodian to the next."""

    access_request: Asked
    record: bytes
    signature: bytes
    custodians: list[RpcClient]
    progress: Progress

    async def run(self, decryptor: ResumableDecryptor, part_file: PartFile) -> None:
        """Download and verify the rest of the envelope. Raises Refused."""
        self.progress(part_file.size, decryptor.header.payload_bytes)
        turn = failures = 0
        while not decryptor.is_complete():
            previous_offset = decryptor.resume_offset
            try:
                await self._download_from(self.custodians[turn % len(self.custodians)], decryptor, part_file)
                last_error = Refused("rpc.unreachable", "the download of the encrypted record ended early")
            except Refused as refusal:
                if refusal.code in ENDED or refusal.code.startswith("cli."):
                    raise
                last_error = refusal
            if decryptor.is_complete():
                break
            decryptor.discard_partial_chunk()
            turn += 1
            failures = 1 if decryptor.resume_offset > previous_offset else failures + 1
            is_damaged = last_error.code.startswith("sealing.")
            if failures >= (len(self.custodians) if is_damaged else ATTEMPTS_MAX):
                raise last_error
            if not is_damaged:
                await asyncio.sleep(BACKOFF.delay_s(failures))
        await asyncio.to_thread(decryptor.finish)

    async def _download_from(
        self, custodian: RpcClient, decryptor: ResumableDecryptor, part_file: PartFile
    ) -> None:
        def write_piece(piece: bytes) -> None:
            part_file.add(decryptor.feed(piece))

        async with open_record(
            custodian, self.access_request.transaction, self.record, self.signature, decryptor.resume_offset
        ) as record_stream:
            async for piece in record_stream.pieces:
                await asyncio.to_thread(write_piece, piece)
                self.progress(part_file.size, decryptor.header.payload_bytes)
