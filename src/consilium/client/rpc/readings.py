"""RPC calls for reading an institution's own records (privileged) and for the patient's log of those reads."""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.local_access_log import LocalAccessRequest, ProvedReading
from consilium.client.rpc.values import Hex16
from consilium.ledger import codec

PROVED_BYTES_MAX: Final = 8_192


class SealedKeysValue(msgspec.Struct, frozen=True):
    """The result of `readings.open`: the records' data keys, encrypted to the request's ephemeral key."""

    keys: bytes


class LinesValue(msgspec.Struct, frozen=True):
    """The result of `readings.lines`: encoded access log entries with their proofs, in order."""

    institution: Hex16
    lines: list[bytes]


class ReadsPage(msgspec.Struct, frozen=True):
    """The result of `readings.list`: encoded `OwnReading` entries, oldest first.

    `next` is the `after` value of the next page, or None on the last. `missing` counts the log's lost entries.
    """

    entries: list[bytes]
    next: int | None
    missing: int


async def list_reads(rpc: RpcClient, since_ms: int, after: int) -> ReadsPage:
    """Fetch a page of the institution's log of local reads. Privileged."""
    return await rpc.ask("readings.list", {"since_ms": since_ms, "after": after}, ReadsPage, privileged=True)


async def open_readings(rpc: RpcClient, request: LocalAccessRequest) -> bytes:
    """Ask the node to log the read and return the records' encrypted data keys. Privileged."""
    params = {
        "patient": request.patient.hex(),
        "reader": request.reader.hex(),
        "reader_key": request.reader_key.hex(),
        "purpose": request.purpose,
        "records": [record_id.hex() for record_id in request.records],
        "read_ms": request.read_ms,
        "ephemeral": request.ephemeral.hex(),
        "signature": request.signature.hex(),
    }
    return (await rpc.ask("readings.open", params, SealedKeysValue, privileged=True)).keys


async def lines_about(
    rpc: RpcClient, patient: bytes, signing_key: bytes, asked_ms: int, signature: bytes, after_number: int
) -> tuple[bytes, list[ProvedReading]]:
    """Fetch a page of the institution's log of reads of a patient's records.

    Return the institution's id and the entries.
    """
    params = {
        "patient": patient.hex(),
        "key": signing_key.hex(),
        "asked_ms": asked_ms,
        "signature": signature.hex(),
        "after": after_number,
    }
    response = await rpc.ask("readings.lines", params, LinesValue)
    log_entries = [codec.decode(raw, ProvedReading, PROVED_BYTES_MAX) for raw in response.lines]
    return bytes(response.institution), log_entries
