"""RPC calls for reading an institution's own records (privileged) and for the patient's log of those reads."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.local_access_log import LocalAccessRequest, ProvedReading
from consilium.client.rpc.values import Hex16
from consilium.ledger import codec
from consilium.ledger.errors import Refused

PROVED_BYTES_MAX: Final = 8_192
PER_RECORD_ERRORS: Final = ("erasure", "sealing", "vault")
"""The error code prefixes that concern a single record and must not block the others."""
DENIED: Final = "readings.denied"
"""The error for a record that the patient has denied to the reader. It does not block the others either."""
HIDDEN_OVERRIDE: Final = "the record is about other records that the reader may not read"
"""The detail of that error for the override of a sensitive alert. A chart without such a record is complete."""
ERASED_PART: Final = "the record is a part of an erased record, and waits for its own erasure"
"""The detail of that error for a part that an erasure has missed. A chart without it is complete too."""


class SealedKeysValue(msgspec.Struct, frozen=True):
    """The result of `readings.open`: the records' data keys, encrypted to the request's ephemeral key."""

    keys: bytes


class OwnRecordValue(msgspec.Struct, frozen=True):
    """A record in the result of `readings.page`.

    `entry` is its state entry, and `written` is that of its bundle's reason, if there is one. `envelope` is None if
    it does not fit into the page. If it would fit into no page, `beginning` has its head and first chunk.
    """

    record: Hex16
    entry: bytes
    written: bytes | None
    envelope: bytes | None
    beginning: bytes | None = None


class UnreadableValue(msgspec.Struct, frozen=True):
    """A record that `readings.page` cannot return, with its error."""

    record: Hex16
    code: str
    detail: str


class OwnPageValue(msgspec.Struct, frozen=True):
    """The result of `readings.page`. `keys` has the data keys of `records`, encrypted as in `readings.open`.

    It is None if the node has logged nothing. The reader then signs a new request without the `withheld` records.
    """

    keys: bytes | None
    records: list[OwnRecordValue]
    withheld: list[UnreadableValue]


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
    return (await rpc.ask("readings.open", _parameters(request), SealedKeysValue, privileged=True)).keys


async def read_page(rpc: RpcClient, request: LocalAccessRequest) -> OwnPageValue:
    """Ask the node to log the read and return the records with their encrypted data keys. Privileged.

    A node of an earlier release raises Refused `rpc.unknown_method`.
    """
    return await rpc.ask("readings.page", _parameters(request), OwnPageValue, privileged=True)


def concerns_one_record(refusal: Refused) -> bool:
    """Return whether an error of a local read concerns a single record, so that the others can still be read."""
    return refusal.code.partition(".")[0] in PER_RECORD_ERRORS or refusal.code == DENIED


def _parameters(request: LocalAccessRequest) -> dict[str, Any]:
    return {
        "patient": request.patient.hex(),
        "reader": request.reader.hex(),
        "reader_key": request.reader_key.hex(),
        "purpose": request.purpose,
        "records": [record_id.hex() for record_id in request.records],
        "read_ms": request.read_ms,
        "ephemeral": request.ephemeral.hex(),
        "signature": request.signature.hex(),
    }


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
