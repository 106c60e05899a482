"""Let an author write and read back payloads too large for memory, such as imaging studies.

Vaults need an envelope's digest before its content, so a study is first encrypted to a scratch file, then uploaded,
and anchored once the vault has it durably. `read_study` gives the output file its final name only after verifying
all of it.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO, Final, NamedTuple

from consilium.client.crypto.envelope import Context, HeaderFields, Seals, SignedHeader
from consilium.client.crypto.record_streams import open_pieces_as_author, seal_pieces
from consilium.client.crypto.records import AuthorKeys
from consilium.client.operations.records.records import author_of, general_compartment
from consilium.client.rpc.streaming import (
    get_envelope,
    put_envelope,
)
from consilium.client.session import Session, new_id
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused

READ_BYTES: Final = 1024 * 1024
PART_SUFFIX: Final = ".part"


class RecordedStudy(NamedTuple):
    """The record, digests and transaction of an anchored study."""

    record: bytes
    seals: Seals
    transaction: bytes
    height: int


async def record_study(
    session: Session, token: str | None, patient: bytes, source: Path, header: HeaderFields, scratch: Path
) -> RecordedStudy:
    """Encrypt a file to the patient's general compartment, store it in the institution's vault and anchor it.

    Args:
        token: The node's token.
        patient: The patient's id.
        source: The file to record.
        header: The record's header, as from `files.header_of`.
        scratch: A folder with space for an encrypted copy.

    Returns:
        The record's id, the envelope's digest and anchor, and the transaction's id and height.

    Raises:
        Refused: `vault.*`, `rpc.*`, and as `import_records`.
        OSError: if a file cannot be read or written.
    """
    compartment_id, epoch_number, epoch = await general_compartment(session, patient)
    custodian_keys = [(await session.identity_of(custodian)).encryption_key for custodian in epoch.custodians]
    record_id = new_id()
    author = await author_of(session)
    context = Context(session.chain_id, record_id, compartment_id, epoch_number, author.institution)
    with TemporaryDirectory(dir=scratch) as temporary_folder:
        sealed_path = Path(temporary_folder) / "sealed"
        seals = await asyncio.to_thread(
            _encrypt_file, author.keys, source, sealed_path, context, epoch.point, custodian_keys, header
        )
        await put_envelope(
            session.rpc.urls[0], seals.digest, token, _read_pieces(sealed_path), session.rpc.tls
        )
    body = records.AnchorRecord(
        record=record_id,
        compartment=compartment_id,
        also=[],
        epoch=epoch_number,
        bundle=new_id(),
        position=0,
        count=1,
        anchor=seals.anchor,
        envelope=seals.digest,
    )
    committed = await session.submit([operation("records.anchor", body)], certified=True)
    return RecordedStudy(record_id, seals, committed.id, committed.height)


async def read_study(session: Session, token: str | None, record: bytes, target: Path) -> SignedHeader:
    """Download and decrypt a study that the session's institution wrote into `target`, and return its header.

    Args:
        token: The node's token.
        record: The record's id.
        target: The path to write.

    Returns:
        The record's signed header.

    Raises:
        Refused: `vault.unknown`, `sealing.*`, `vault.*`, `rpc.*`.
        OSError: if a file cannot be written.
    """
    record_state = await session.state(records.RECORDS, record)
    if record_state is None:
        raise Refused("vault.unknown", f"the chain has no record {record.hex()}")
    context = Context(
        session.chain_id, record, record_state.compartment, record_state.epoch, record_state.author
    )
    partial_path = target.with_name(target.name + PART_SUFFIX)
    download_path = target.with_name(target.name + ".sealed")
    try:
        with download_path.open("xb") as file:
            async for piece in get_envelope(
                session.rpc.urls[0], record_state.envelope, token, session.rpc.tls
            ):
                await asyncio.to_thread(file.write, piece)
        header = await asyncio.to_thread(
            _decrypt_file, session, download_path, partial_path, context, record_state.anchor
        )
        partial_path.rename(target)
        return header
    finally:
        download_path.unlink(missing_ok=True)
        partial_path.unlink(missing_ok=True)


def _encrypt_file(
    author_keys: AuthorKeys,
    source: Path,
    target: Path,
    context: Context,
    compartment_public_key: bytes,
    custodian_keys: list[bytes],
    header: HeaderFields,
) -> Seals:
    with source.open("rb") as file, target.open("xb") as encrypted_file:
        size = os.fstat(file.fileno()).st_size
        pieces, seals = seal_pieces(
            _pieces(file), size, context, compartment_public_key, author_keys, custodian_keys, header
        )
        encrypted_file.writelines(pieces)
    return seals()


def _decrypt_file(
    session: Session, source: Path, target: Path, context: Context, anchor: bytes
) -> SignedHeader:
    with source.open("rb") as encrypted_file, target.open("xb") as file:
        decrypted_stream = open_pieces_as_author(
            _pieces(encrypted_file), context, anchor, session.wallet.point_secret
        )
        file.writelines(decrypted_stream.pieces)
        file.flush()
        os.fsync(file.fileno())
    return decrypted_stream.header


def _pieces(file: BinaryIO) -> Iterator[bytes]:
    while piece := file.read(READ_BYTES):
        yield piece


async def _read_pieces(path: Path) -> AsyncIterator[bytes]:
    with path.open("rb") as file:
        while piece := await asyncio.to_thread(file.read, READ_BYTES):
            yield piece
