"""The erasure certificate: a file that proves what was to be erased and who has attested its destruction.

It consists of receipts, so it can be verified with the genesis file alone. The receipts cover the request, its
execution if there was a contest period, each holder's attestation, and the sharing of each affected compartment
key. It proves *attestation*, because the absence of copies cannot be proved. It names the holders that have not
attested, and how many custodians must attest to make each key unrecoverable (n - k + 1).

The list of past recipients comes from the node unverified, each with a transaction that a receipt can prove. The
format is in docs/reference/file-formats.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from consilium.contracts.erasure.erasure_types import (
    ERASURES,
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
"""The format version of a certificate without former custodians. Earlier releases can verify this version."""
CERTIFICATE_BYTES_MAX: Final = 64 * 1024 * 1024
EPOCHS_MAX: Final = 1_024
"""The maximum number of epoch receipts. It allows 512 epochs, each with a second receipt for its former custodians."""
RECIPIENTS_MAX: Final = 10_000
MAGIC_WORDS: Final = b"consilium erasure certificate "
MAGIC: Final = MAGIC_WORDS + b"1\n"

_CHECKSUM: Final = Tag("consilium/erasure-certificate/1")

RawReceipt = Annotated[bytes, msgspec.Meta(max_length=RECEIPT_BYTES_MAX)]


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
        """The institutions that held the erased data and have not yet attested that they destroyed it."""
        return tuple(holder for holder in self.holders if holder not in self.attested)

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
        version_digits = raw[len(MAGIC_WORDS) : len(MAGIC_WORDS) + 4].partition(b"\n")[0]
        stated_version = int(version_digits) if version_digits.isdigit() else None
        codec.require_known("the certificate", stated_version, CERTIFICATE_VERSION)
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
    body, verdict, ordered_by, ordered_ms = _order(verify_receipt(certificate.order, genesis, trusted))
    if body.erasure != certificate.erasure or verdict.erasure != certificate.erasure:
        raise Refused("erasure.bad_certificate", "the request receipt is for another erasure")
    if certificate.carried_out is not None:
        execution_receipt = verify_receipt(certificate.carried_out, genesis, trusted)
        execution_body, verdict = _operation(
            execution_receipt, "erasure.carry_out", CarryOutErasure, ErasureVerdict
        )
        if execution_body.erasure != certificate.erasure:
            raise Refused("erasure.bad_certificate", "the execution receipt is for another erasure")
    attested_ms_by_holder: dict[bytes, int] = {}
    for receipt in certificate.attestations:
        verified_receipt = verify_receipt(receipt, genesis, trusted)
        attestation, _ = _operation(verified_receipt, "erasure.attest", AttestErasure, None)
        holder = _sender(verified_receipt)
        if (
            attestation.erasure != certificate.erasure
            or holder not in verdict.holders
            or holder in attested_ms_by_holder
        ):
            raise Refused(
                "erasure.bad_certificate",
                f"the attestation by {holder.hex()} is a duplicate, or is not from a holder of this erasure",
            )
        attested_ms_by_holder[holder] = verified_receipt.time_ms
    state_receipts = [verify_receipt(receipt, genesis, trusted) for receipt in certificate.epochs]
    former_custodians_by_epoch = {
        state_receipt.key[1:]: sharings.SHARINGS.decode(state_receipt.value).former
        for state_receipt in state_receipts
        if state_receipt.key is not None
        and state_receipt.value is not None
        and state_receipt.key[:1] == keys.SHARING
    }
    key_shares = [
        _key_shares(state_receipt, attested_ms_by_holder, former_custodians_by_epoch)
        for state_receipt in state_receipts
        if (state_receipt.key or b"")[:1] != keys.SHARING
    ]
    return Certified(
        erasure=certificate.erasure,
        patient=body.patient,
        ordered_by=ordered_by,
        records=None if body.records is None else tuple(body.records),
        compartment=body.compartment,
        epoch=body.epoch,
        basis=body.basis,
        outcome=verdict.outcome,
        kept=tuple(verdict.kept),
        ordered_ms=ordered_ms,
        holders=tuple(verdict.holders),
        attested=attested_ms_by_holder,
        keys=tuple(key_shares),
        recipients=tuple(certificate.recipients),
    )


def _order(receipt: Proved) -> tuple[RequestErasure, ErasureVerdict, bytes, int]:
    """Return the request, its verdict, its sender and its time. A restored erasure has its state entry's receipt."""
    if receipt.key is None or receipt.value is None or not receipt.key.startswith(keys.ERASURE):
        request, verdict = _operation(receipt, "erasure.request", RequestErasure, ErasureVerdict)
        return request, verdict, _sender(receipt), receipt.time_ms
    erasure_id, entry = receipt.key[1:], ERASURES.decode(receipt.value)
    request = RequestErasure(
        erasure_id, entry.patient, entry.records, entry.compartment, entry.epoch, entry.basis
    )
    verdict = ErasureVerdict(erasure_id, entry.outcome, entry.due_ms, entry.kept, entry.holders)
    return request, verdict, entry.requested_by, entry.requested_ms


def _operation[W: codec.Wire](
    receipt: Proved, operation_name: str, body_type: type[W], result_type: type[ErasureVerdict] | None
) -> tuple[W, ErasureVerdict]:
    """Return the body and, if `result_type` is given, the result of the named operation in a successful transaction."""
    if receipt.transaction is None or receipt.leaf is None or receipt.leaf.code != OK:
        raise Refused("erasure.bad_certificate", f"the receipt does not prove a successful {operation_name}")
    for operation, raw in zip(receipt.transaction.operations, receipt.leaf.results, strict=True):
        if operation.name == operation_name:
            decoded_body = codec.decode(operation.body, body_type, OPERATION_BODY_BYTES_MAX)
            if result_type is None:
                return decoded_body, ErasureVerdict(bytes(16), "pending", 0, [], [])
            return decoded_body, codec.decode(raw, result_type, RESULT_BYTES_MAX)
    raise Refused(
        "erasure.bad_certificate", f"the receipt's transaction contains no {operation_name} operation"
    )


def _sender(receipt: Proved) -> bytes:
    if receipt.transaction is None:
        raise Refused(
            "erasure.bad_certificate", "the certificate contains a receipt that is not for a transaction"
        )
    return receipt.transaction.sender


def _key_shares(
    receipt: Proved,
    attested_ms_by_holder: dict[bytes, int],
    former_custodians_by_epoch: dict[bytes, list[bytes]],
) -> KeyShares:
    key_length = len(keys.EPOCH) + ID_BYTES + records.EPOCH_BYTES
    if (
        receipt.key is None
        or receipt.value is None
        or receipt.key[:1] != keys.EPOCH
        or len(receipt.key) != key_length
    ):
        raise Refused(
            "erasure.bad_certificate",
            "the certificate contains an epoch receipt that is not for a compartment key",
        )
    epoch = records.EPOCHS.decode(receipt.value)
    return KeyShares(
        compartment=receipt.key[1 : 1 + ID_BYTES],
        epoch=int.from_bytes(receipt.key[1 + ID_BYTES :], "big"),
        custodians=tuple(epoch.custodians),
        threshold=epoch.threshold,
        attested=tuple(custodian for custodian in epoch.custodians if custodian in attested_ms_by_holder),
        former=tuple(former_custodians_by_epoch.get(receipt.key[1:], ())),
        former_attested=tuple(
            custodian
            for custodian in former_custodians_by_epoch.get(receipt.key[1:], ())
            if custodian in attested_ms_by_holder
        ),
    )


def recipients_of(lines: Sequence[Recipient]) -> list[Recipient]:
    """Merge per-request entries into one entry per reader, oldest first.

    Args:
        lines: The entries, oldest first.

    Returns:
        At most the last RECIPIENTS_MAX readers, each with their request count and latest request.
    """
    recipients_by_reader: dict[bytes, Recipient] = {}
    for recipient in lines:
        earlier_entry = recipients_by_reader.get(recipient.reader)
        count = recipient.requests + (earlier_entry.requests if earlier_entry is not None else 0)
        recipients_by_reader[recipient.reader] = msgspec.structs.replace(recipient, requests=count)
    return list(recipients_by_reader.values())[-RECIPIENTS_MAX:]


def _magic(version: int) -> bytes:
    return b"%s%d\n" % (MAGIC_WORDS, version)


def _with_checksum(raw: bytes) -> bytes:
    """Recompute the trailing checksum field, which is two MessagePack header bytes followed by 32 bytes."""
    return raw[:-DIGEST_BYTES] + _CHECKSUM.digest(raw[: -DIGEST_BYTES - 2])
