"""The erasure certificate: a file that proves what was to be erased and who has attested its destruction.

It consists of receipts, so it can be verified with the genesis file alone. The receipts cover the request, its
execution if there was a contest period, each holder's attestation, and the sharing of each affected compartment
key. It proves *attestation*, because the absence of copies cannot be proved. It names the holders that have not
attested, and how many custodians must attest to make each key unrecoverable (n - k + 1).

The list of past recipients comes from the node unverified, each with a transaction that a receipt can prove. The
format is in docs/concepts/erasure.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final, TypeVar

import msgspec

from consilium.contracts.erasure.erasure_types import (
    HOLDERS_MAX,
    AttestErasure,
    CarryOutErasure,
    ErasureVerdict,
    KeptBack,
    RequestErasure,
)
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.records import records, sharings
from consilium.ledger import codec
from consilium.ledger.crypto import DIGEST_BYTES, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK, RESULT_BYTES_MAX
from consilium.ledger.genesis import Genesis
from consilium.ledger.receipt import Proved, verify_receipt
from consilium.ledger.receipt_format import RECEIPT_BYTES_MAX
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX

CERTIFICATE_VERSION: Final = 2
FIRST_VERSION: Final = 1
"""The version of a certificate that names no former custodians, which earlier releases can verify."""
CERTIFICATE_BYTES_MAX: Final = 64 * 1024 * 1024
EPOCHS_MAX: Final = 1_024
"""The limit of receipts for 512 epochs, each of which may have one for its former custodians."""
RECIPIENTS_MAX: Final = 10_000
MAGIC_WORDS: Final = b"consilium erasure certificate "
MAGIC: Final = MAGIC_WORDS + b"1\n"

_CHECKSUM: Final = Tag("consilium/erasure-certificate/1")

RawReceipt = Annotated[bytes, msgspec.Meta(max_length=RECEIPT_BYTES_MAX)]
_W = TypeVar("_W", bound=codec.Wire)


class Recipient(codec.Wire, frozen=True):
    """A past reader of erased data, with the number of allowed requests and the time and transaction of the last
    one."""

    reader: codec.Bytes16
    institution: codec.Bytes16 | None
    requests: codec.Uint
    last_ms: codec.Uint
    transaction: codec.Bytes32


class Certificate(codec.Wire, frozen=True):
    """The wire format of an erasure certificate.

    `carried_out` is None if the erasure had no contest period. `checksum` covers all preceding bytes to detect
    corruption.
    """

    version: codec.Uint
    erasure: codec.Bytes16
    order: RawReceipt
    carried_out: RawReceipt | None
    attestations: Annotated[list[RawReceipt], msgspec.Meta(max_length=HOLDERS_MAX)]
    epochs: Annotated[list[RawReceipt], msgspec.Meta(max_length=EPOCHS_MAX)]
    recipients: Annotated[list[Recipient], msgspec.Meta(max_length=RECIPIENTS_MAX)]
    checksum: codec.Bytes32


@dataclass(frozen=True, slots=True)
class KeyShares:
    """The custodians (n) and threshold (k) of one epoch's key, and which custodians attested destroying their share.

    Once fewer than k shares remain, no copy of data encrypted to this key can be decrypted. The `former` custodians
    held shares of an earlier sharing of the same key, so they must attest too.
    """

    compartment: bytes
    epoch: int
    custodians: tuple[bytes, ...]
    threshold: int
    attested: tuple[bytes, ...]
    former: tuple[bytes, ...] = ()
    former_attested: tuple[bytes, ...] = ()

    @property
    def suffice(self) -> int:
        """The number of attestations that make the key unrecoverable: n - k + 1."""
        return len(self.custodians) - self.threshold + 1

    @property
    def destroyed(self) -> bool:
        """Whether enough custodians have attested that the key is unrecoverable."""
        return len(self.attested) >= self.suffice and len(self.former_attested) == len(self.former)


@dataclass(frozen=True, slots=True)
class Certified:
    """The facts that a verified erasure certificate proves.

    Times are block times in milliseconds; `attested` is keyed by holder.
    """

    erasure: bytes
    patient: bytes
    ordered_by: bytes
    records: tuple[bytes, ...] | None
    compartment: bytes | None
    epoch: int | None
    basis: str
    outcome: str
    kept: tuple[KeptBack, ...]
    ordered_ms: int
    holders: tuple[bytes, ...]
    attested: dict[bytes, int]
    keys: tuple[KeyShares, ...]
    recipients: tuple[Recipient, ...]

    @property
    def missing(self) -> tuple[bytes, ...]:
        """The holders that have not attested."""
        return tuple(one for one in self.holders if one not in self.attested)

    @property
    def complete(self) -> bool:
        """Whether the erasure was carried out and every holder has attested."""
        return self.outcome in ("carried-out", "partly") and not self.missing


def encode_certificate(certificate: Certificate) -> bytes:
    """Encode an erasure certificate file and compute its checksum.

    Args:
        certificate: The certificate. Its checksum field is replaced.

    Returns:
        The file's content.

    Raises:
        Refused: `codec.*` if it exceeds a limit.
    """
    raw = _with_checksum(codec.encode(certificate))
    codec.decode(raw, Certificate, CERTIFICATE_BYTES_MAX)
    return _magic(certificate.version) + raw


def decode_certificate(raw: bytes) -> Certificate:
    """Decode an erasure certificate file.

    Args:
        raw: The file's content.

    Returns:
        The certificate. Only its checksum is checked; `verify_certificate` checks the receipts.

    Raises:
        Refused: `erasure.bad_certificate`, `codec.newer_version` or other `codec.*`.
    """
    if raw.startswith(MAGIC_WORDS):
        number = raw[len(MAGIC_WORDS) : len(MAGIC_WORDS) + 4].partition(b"\n")[0]
        stated = int(number) if number.isdigit() else None
        codec.require_known("the certificate", stated, CERTIFICATE_VERSION)
    version = FIRST_VERSION if raw.startswith(MAGIC) else CERTIFICATE_VERSION
    if not raw.startswith(_magic(version)):
        raise Refused(
            "erasure.bad_certificate", "the file is not an erasure certificate of a supported version"
        )
    body = raw[len(_magic(version)) :]
    codec.require_known("the certificate", codec.leading_version(body), CERTIFICATE_VERSION)
    certificate = codec.decode(body, Certificate, CERTIFICATE_BYTES_MAX)
    if certificate.version != version or _with_checksum(body) != body:
        raise Refused("erasure.bad_certificate", "the checksum is wrong: the file was damaged or changed")
    return certificate


def verify_certificate(raw: bytes, genesis: Genesis, trusted: bytes | None = None) -> Certified:
    """Verify an erasure certificate offline and return the facts that it proves.

    Args:
        raw: The certificate file.
        genesis: The network's genesis document.
        trusted: As in `ledger.receipt.verify_receipt`.

    Returns:
        The erasure's scope, outcome, attestations and earlier recipients.

    Raises:
        Refused: `erasure.bad_certificate`, and as `verify_receipt`.
    """
    certificate = decode_certificate(raw)
    order = verify_receipt(certificate.order, genesis, trusted)
    body, verdict = _operation(order, "erasure.request", RequestErasure, ErasureVerdict)
    if body.erasure != certificate.erasure or verdict.erasure != certificate.erasure:
        raise Refused("erasure.bad_certificate", "the request receipt is for another erasure")
    if certificate.carried_out is not None:
        done = verify_receipt(certificate.carried_out, genesis, trusted)
        carried, verdict = _operation(done, "erasure.carry_out", CarryOutErasure, ErasureVerdict)
        if carried.erasure != certificate.erasure:
            raise Refused("erasure.bad_certificate", "the execution receipt is for another erasure")
    attested: dict[bytes, int] = {}
    for receipt in certificate.attestations:
        proved = verify_receipt(receipt, genesis, trusted)
        said, _ = _operation(proved, "erasure.attest", AttestErasure, None)
        holder = _sender(proved)
        if said.erasure != certificate.erasure or holder not in verdict.holders or holder in attested:
            raise Refused(
                "erasure.bad_certificate",
                f"the attestation by {holder.hex()} is a duplicate, or is not from a holder of this erasure",
            )
        attested[holder] = proved.time_ms
    entries = [verify_receipt(receipt, genesis, trusted) for receipt in certificate.epochs]
    former = {
        one.key[1:]: sharings.SHARINGS.decode(one.value).former
        for one in entries
        if one.key is not None and one.value is not None and one.key[:1] == keys.SHARING
    }
    shared = [_key_shares(one, attested, former) for one in entries if (one.key or b"")[:1] != keys.SHARING]
    return Certified(
        erasure=certificate.erasure,
        patient=body.patient,
        ordered_by=_sender(order),
        records=None if body.records is None else tuple(body.records),
        compartment=body.compartment,
        epoch=body.epoch,
        basis=body.basis,
        outcome=verdict.outcome,
        kept=tuple(verdict.kept),
        ordered_ms=order.time_ms,
        holders=tuple(verdict.holders),
        attested=attested,
        keys=tuple(shared),
        recipients=tuple(certificate.recipients),
    )


def _operation(
    proved: Proved, name: str, body: type[_W], result: type[ErasureVerdict] | None
) -> tuple[_W, ErasureVerdict]:
    """Return the body and (if `result` is given) the result of the named operation in a successful transaction."""
    if proved.transaction is None or proved.leaf is None or proved.leaf.code != OK:
        raise Refused("erasure.bad_certificate", f"the receipt does not prove a successful {name}")
    for operation, raw in zip(proved.transaction.operations, proved.leaf.results, strict=True):
        if operation.name == name:
            found = codec.decode(operation.body, body, OPERATION_BODY_BYTES_MAX)
            if result is None:
                return found, ErasureVerdict(bytes(16), "pending", 0, [], [])
            return found, codec.decode(raw, result, RESULT_BYTES_MAX)
    raise Refused("erasure.bad_certificate", f"the receipt's transaction contains no {name} operation")


def _sender(proved: Proved) -> bytes:
    if proved.transaction is None:
        raise Refused(
            "erasure.bad_certificate", "the certificate contains a receipt that is not for a transaction"
        )
    return proved.transaction.sender


def _key_shares(proved: Proved, attested: dict[bytes, int], former: dict[bytes, list[bytes]]) -> KeyShares:
    width = len(keys.EPOCH) + ID_BYTES + records.EPOCH_BYTES
    if proved.key is None or proved.value is None or proved.key[:1] != keys.EPOCH or len(proved.key) != width:
        raise Refused(
            "erasure.bad_certificate",
            "the certificate contains an epoch receipt that is not for a compartment key",
        )
    epoch = records.EPOCHS.decode(proved.value)
    return KeyShares(
        compartment=proved.key[1 : 1 + ID_BYTES],
        epoch=int.from_bytes(proved.key[1 + ID_BYTES :], "big"),
        custodians=tuple(epoch.custodians),
        threshold=epoch.threshold,
        attested=tuple(one for one in epoch.custodians if one in attested),
        former=tuple(former.get(proved.key[1:], ())),
        former_attested=tuple(one for one in former.get(proved.key[1:], ()) if one in attested),
    )


def recipients_of(lines: Sequence[Recipient]) -> list[Recipient]:
    """Merge per-request entries into one entry per reader, oldest first.

    Args:
        lines: The entries, oldest first.

    Returns:
        At most the last RECIPIENTS_MAX readers, each with their request count and latest request.
    """
    merged: dict[bytes, Recipient] = {}
    for line in lines:
        earlier = merged.get(line.reader)
        count = line.requests + (earlier.requests if earlier is not None else 0)
        merged[line.reader] = msgspec.structs.replace(line, requests=count)
    return list(merged.values())[-RECIPIENTS_MAX:]


def _magic(version: int) -> bytes:
    return b"%s%d\n" % (MAGIC_WORDS, version)


def _with_checksum(raw: bytes) -> bytes:
    """Recompute the trailing checksum field, which is two MessagePack header bytes followed by 32 bytes."""
    return raw[:-DIGEST_BYTES] + _CHECKSUM.digest(raw[: -DIGEST_BYTES - 2])
