"""Files of any size: an image, a scan, an export. They are sealed, sent, fetched and opened in pieces, so memory holds
one or two, and both ways go on where a crash or a broken line ended them.

Sending: the file is sealed beside the original, sent to the own institution's node, and anchored once it is durable
there. The patient's custodians fetch it from that node by themselves.

Reading: custodians give a partial each, as for any record, and one of them the envelope, from any byte on. Each piece
is opened, which checks it, before it is written, and the file gets its name once all of it is what the chain anchors.

FILE_BYTES_MAX is the limit, held against a file before anything is done with it.
"""

from __future__ import annotations

import asyncio
import contextlib
import mimetypes
import stat
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from consilium.client.crypto.envelope import RESOURCE_ID_CHARS_MAX, Context, HeaderFields, SignedHeader
from consilium.client.crypto.record_streams import BEGINNING_BYTES, ResumedOpening, seal_pieces, split_head
from consilium.client.crypto.records import data_key_with_partials
from consilium.client.crypto.release import Partial, open_release
from consilium.client.custody import institutions
from consilium.client.custody.encrypted_files import Note, SealedFile, Sealer, envelope_bytes, fingerprint
from consilium.client.custody.partial_files import PartFile, part_bytes
from consilium.client.custody.quorum_request import Gathering
from consilium.client.documents import part2_notice
from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import Asked, release_digest
from consilium.client.operations.charts.decisions import ENDED, KeptDecisions
from consilium.client.operations.records.records import author_of, place_for
from consilium.client.rpc import Committed, RpcClient
from consilium.client.rpc.proxy import open_record
from consilium.client.rpc.streaming import put_rest, received_of, vault_room
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Transaction, Verified
from consilium.runtime.retry import Retry

FILE_BYTES_MAX: Final = 60 * 1024**3
"""Sealed, and padded so that its length says little, it is no longer than vaults take (`STREAM_BYTES_MAX`)."""
ATTEMPTS_MAX: Final = 8
"""So often in a row a transfer is begun again without that anything came through."""
BACKOFF: Final = Retry(first_s=0.5, max_s=8.0)
ANCHOR_WAIT_S: Final = 5.0
TYPES: Final = {".dcm": "application/dicom", ".ndjson": "application/fhir+ndjson"}

Progress = Callable[[int, int], None]
"""Told of bytes that are done, and of all."""


def _quiet(done: int, total: int) -> None:
    pass


@dataclass(frozen=True, slots=True)
class ReadFile:
    """A record that was read into a file: as `access.Opened`, with the file in place of the bytes."""

    record: bytes
    path: Path
    size: int
    sha256: str
    header: SignedHeader
    written: writing.Written | None = None

    @property
    def notice(self) -> str | None:
        """What the law wants to go with the record, wherever it goes, or None."""
        return part2_notice.notice_of(self.header.fields)


@dataclass(frozen=True, slots=True)
class SentFile:
    """A file that was recorded."""

    record: bytes
    size: int
    envelope: bytes
    transaction: bytes
    height: int


class _Source(NamedTuple):
    """A custodian that releases the record."""

    custodian: RpcClient
    partial: Partial
    beginning: bytes


def header_of(source: Path) -> HeaderFields:
    """What is said of a file by its name: `resource_id` is that name, as far as it fits."""
    kind = TYPES.get(source.suffix.lower()) or mimetypes.guess_type(source.name)[0]
    return HeaderFields("Binary", source.name[:RESOURCE_ID_CHARS_MAX], kind or "application/octet-stream")


async def send(
    session: Session,
    patient: bytes,
    source: Path,
    header: HeaderFields | None = None,
    progress: Progress = _quiet,
    *,
    classes: tuple[int, ...] = (GENERAL,),
    class_map: ClassMap | None = None,
    scratch: Path | None = None,
) -> SentFile:
    """Seal a file to a compartment of the patient, store it at the own institution's node, and anchor it.

    The session's client has the node's token. `scratch` is a folder with room for the file once more, that of the file
    where none is given: called again after a crash, it goes on with what it finds there. Classes are those of
    `records.place_for`. Raises Refused `sealing.too_large`, `cli.no_room` and `vault.no_room` at the beginning, and as
    `records.import_records`.
    """
    rpc = session.rpc
    size = await asyncio.to_thread(_size, source)
    room = await vault_room(rpc.urls[0], rpc.token, rpc.tls)
    sealed_bytes = envelope_bytes(size)
    if size > FILE_BYTES_MAX or sealed_bytes > room.envelope_bytes_max:
        raise Refused("sealing.too_large", f"{source}: {size} bytes; a file has at most {FILE_BYTES_MAX}")
    author = await author_of(session)
    place = await place_for(session, patient, classes, class_map)
    about = part2_notice.labelled(header or header_of(source), classes)
    sealed_to = b"".join((session.chain_id, author.institution, place.point, codec.encode(about)))

    def sealer(record: bytes) -> Sealer:
        context = Context(session.chain_id, record, place.compartment, place.epoch, author.institution)
        return lambda pieces, length: seal_pieces(
            pieces, length, context, place.point, author.keys, place.custodians, about
        )

    with await asyncio.to_thread(SealedFile, source, scratch or source.parent) as sealed:
        mark = await asyncio.to_thread(fingerprint, source, sealed_to)
        note = await asyncio.to_thread(sealed.found, mark)
        if note is None:
            if sealed_bytes > room.free:
                raise Refused("vault.no_room", f"{sealed_bytes} bytes, and {room.free} are free")
            record = new_id()
            note = await asyncio.to_thread(sealed.seal, mark, record, new_id(), sealer(record))
        done = await _anchored(session, note)
        if done is None:
            await _upload(rpc, note.digest, sealed, progress)
            body = records.AnchorRecord(
                record=note.record,
                compartment=place.compartment,
                also=list(place.also),
                epoch=place.epoch,
                bundle=note.bundle,
                position=0,
                count=1,
                anchor=note.anchor,
                envelope=note.digest,
            )

            async def keep(signed: Verified[Transaction]) -> None:
                await asyncio.to_thread(sealed.committing, note, signed.id)

            done = await session.submit([operation("records.anchor", body)], certified=True, keep=keep)
        await asyncio.to_thread(sealed.forget)
        return SentFile(note.record, size, note.digest, done.id, done.height)


def _size(source: Path) -> int:
    try:
        known = source.stat()
    except OSError as error:
        raise Refused("cli.unreadable", f"{source}: {error.strerror}") from None
    if not stat.S_ISREG(known.st_mode):
        raise Refused("cli.unreadable", f"{source}: not a file")
    return known.st_size


async def _anchored(session: Session, note: Note) -> Committed | None:
    """What anchored the record, where an earlier attempt did and did not hear of it."""
    if note.transaction is None:
        return None
    try:
        done = await session.rpc.wait(note.transaction, ANCHOR_WAIT_S, certified=True)
    except Refused as refusal:
        if refusal.code not in ("rpc.timeout", "transaction.unknown"):
            raise
        return None
    return done if await session.state(records.RECORDS, note.record) is not None else None


async def _upload(rpc: RpcClient, digest: bytes, sealed: SealedFile, progress: Progress) -> None:
    """Until the vault has all of it. What was sent before a line broke is not sent again."""
    url, token = rpc.urls[0], rpc.token
    failures, before = 0, -1
    while True:
        here = await received_of(url, digest, token, rpc.tls)
        progress(min(here.bytes, sealed.size), sealed.size)
        if here.whole:
            return
        failures = 0 if here.bytes > before else failures + 1
        before = here.bytes

        async def rest(start: int) -> AsyncIterator[bytes]:
            sent = start
            async for piece in sealed.rest(start):
                yield piece
                sent += len(piece)
                progress(sent, sealed.size)

        try:
            await put_rest(url, digest, token, rest(here.bytes), here.bytes, sealed.size, rpc.tls)
        except Refused as refusal:
            if refusal.code not in ("rpc.unreachable", "rpc.timeout", "rpc.busy") or failures == ATTEMPTS_MAX:
                raise
            await asyncio.sleep(BACKOFF.delay_s(failures + 1))


async def read(
    session: Session,
    custodians: Sequence[RpcClient],
    purpose: str,
    record: bytes,
    target: Path,
    progress: Progress = _quiet,
    *,
    application: bytes | None = None,
    automated: bool = False,
    asked: Asked | None = None,
    decisions: KeptDecisions | None = None,
) -> ReadFile:
    """Ask the ledger for a record, and read it into a file of this name, which is replaced.

    Called again after a crash it goes on where it stopped, under the same decision while that stands. `asked` is a
    decision to begin with, `decisions` where it is kept: then its keeper forgets it in the end. Raises Refused
    `access.not_allowed` where the ledger denies, and as `fetch`.
    """
    kept = decisions or KeptDecisions(target.parent)
    while True:
        before = part_bytes(target)
        if asked is None:
            asked = await kept.request(
                session, purpose, record_ids=[record], application=application, automated=automated
            )
        try:
            found = await fetch(session, asked, custodians, record, target, progress)
        except Refused as refusal:
            # A file may take longer than a decision stands: whoever got on with it asks again.
            if refusal.code not in ENDED:
                raise
            if not kept.ended(asked, refusal) and part_bytes(target) <= before:
                raise
            asked = None
        else:
            if decisions is None:
                kept.forget_all()
            return found


async def fetch(
    session: Session,
    asked: Asked,
    custodians: Sequence[RpcClient],
    record: bytes,
    target: Path,
    progress: Progress = _quiet,
) -> ReadFile:
    """Read a record that a decision allows into a file of this name, which is replaced.

    If `custodians` is empty, all institutions are asked through the session's node.

    Raises Refused as `access.fetch` does for one record, `cli.no_room` before anything was fetched, `cli.unwritable`,
    `rpc.*`. What came is kept beside the name, and is the beginning of the next attempt.
    """
    known = await session.state(records.RECORDS, record)
    if known is None or reading.verdict_of(asked, record, known) is None:
        raise Refused("access.not_allowed", f"the decision does not open record {record.hex()}")
    key = await reading.compartment_key(session, known.compartment, known.epoch)
    context = Context(session.chain_id, record, known.compartment, known.epoch, known.author)
    signature = session.wallet.signing.sign(release_digest(session.chain_id, asked.transaction, 0))

    def opening(sources: Sequence[_Source]) -> ResumedOpening:
        """By the first envelope that is the record's: a custodian may show another."""
        problem = Refused("sealing.too_few_partials", f"record {record.hex()}")
        for source in sources:
            try:
                head = split_head((source.beginning,)).head
                data_key, _ = data_key_with_partials(head, context, key, [one.partial for one in sources])
                return ResumedOpening(source.beginning, context, known.anchor, data_key)
            except Refused as refusal:
                problem = refusal
        raise problem

    custodians = custodians or await institutions.all_nodes(session.rpc)
    attempts = reading.copy_attempts()
    while True:
        try:
            sources, others = await _sources(asked, custodians, record, signature, key.threshold, opening)
            break
        except Refused as refusal:
            is_new = refusal.code == reading.NOT_COPIED and reading.is_being_copied(asked, [known])
            if not is_new or not await attempts.pause():
                raise
    first = await asyncio.to_thread(opening, sources)
    await reading.check_author(session, first.header.key, known.author)
    with await asyncio.to_thread(PartFile, target) as part:
        await asyncio.to_thread(part.go_on, first)
        givers = [*(one.custodian for one in sources), *others]
        download = _Download(asked, record, signature, givers, progress)
        was_begun = part.size > 0
        try:
            await download.run(first, part)
        except Refused as refusal:
            if refusal.code not in ("sealing.damaged", "sealing.wrong_anchor"):
                raise
            await asyncio.to_thread(part.clear)
            if not was_begun:
                raise
            # What lay there may not have been the beginning of this record: all of it is fetched.
            await download.run(await asyncio.to_thread(opening, sources), part)
        await asyncio.to_thread(part.finish)
        written = await session.state(writing.WRITTEN, known.author, known.bundle)
        return ReadFile(record, target, part.size, part.sha256, first.header, written)


async def _sources(
    asked: Asked,
    custodians: Sequence[RpcClient],
    record: bytes,
    signature: bytes,
    threshold: int,
    opening: Callable[[Sequence[_Source]], object],
) -> tuple[list[_Source], tuple[RpcClient, ...]]:
    """The first custodians whose answers open the record, and who has not answered by then. Raises Refused as the first
    that refused, where too few do not."""
    sources: list[_Source] = []
    refusals: list[Refused] = []
    async with Gathering[RpcClient, _Source]() as asking:
        for custodian in custodians:
            asking.ask(custodian, _ask(asked, custodian, record, signature))
        while (answer := await asking.next()) is not None:
            if isinstance(answer[1], Refused):
                refusals.append(answer[1])
                continue
            sources.append(answer[1])
            if len(sources) >= threshold:
                with contextlib.suppress(Refused):  # one of them lies: another may know better
                    await asyncio.to_thread(opening, sources)
                    return sources, asking.waiting
    if len(sources) < threshold:
        raise (
            reading.by_relevance(refusals)[0]
            if refusals
            else Refused("sealing.too_few_partials", f"record {record.hex()}")
        )
    return sources, ()


async def _ask(asked: Asked, custodian: RpcClient, record: bytes, signature: bytes) -> _Source:
    """A custodian's partial, and the beginning of the envelope. Raises Refused where it gives none."""
    async with open_record(custodian, asked.transaction, record, signature, end=BEGINNING_BYTES) as released:
        opened = open_release(released.sealed_partials, asked.ephemeral, asked.transaction)
        if [one.record for one in opened.partials] != [record]:
            raise Refused("sealing.wrong_request", "a custodian names another record")
        beginning = b"".join([piece async for piece in released.pieces])
    return _Source(custodian, opened.partials[0].partial, beginning[:BEGINNING_BYTES])


class _Download(NamedTuple):
    """Gets an envelope from whichever custodian gives it, and goes on with the next where one fails."""

    asked: Asked
    record: bytes
    signature: bytes
    custodians: list[RpcClient]
    progress: Progress

    async def run(self, opening: ResumedOpening, part: PartFile) -> None:
        """Until all is there and was checked. Raises Refused."""
        self.progress(part.size, opening.header.payload_bytes)
        turn = failures = 0
        while not opening.is_whole():
            before = opening.wanted
            try:
                await self._from(self.custodians[turn % len(self.custodians)], opening, part)
                problem = Refused("rpc.unreachable", "the envelope ended early")
            except Refused as refusal:
                if refusal.code in ENDED or refusal.code.startswith("cli."):
                    raise
                problem = refusal
            if opening.is_whole():
                break
            opening.cut_off()
            turn += 1
            failures = 1 if opening.wanted > before else failures + 1
            is_damaged = problem.code.startswith("sealing.")
            if failures >= (len(self.custodians) if is_damaged else ATTEMPTS_MAX):
                raise problem
            if not is_damaged:
                await asyncio.sleep(BACKOFF.delay_s(failures))
        await asyncio.to_thread(opening.finish)

    async def _from(self, custodian: RpcClient, opening: ResumedOpening, part: PartFile) -> None:
        def keep(piece: bytes) -> None:
            part.add(opening.take(piece))

        async with open_record(
            custodian, self.asked.transaction, self.record, self.signature, opening.wanted
        ) as released:
            async for piece in released.pieces:
                await asyncio.to_thread(keep, piece)
                self.progress(part.size, opening.header.payload_bytes)
