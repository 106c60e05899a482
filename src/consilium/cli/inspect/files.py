"""Detect a Consilium file's format from its first bytes, and decode it.

A file with a magic prefix is decoded by that prefix; other bytes are tried against every candidate type. Streams
are read in pieces, and encrypted payloads are not kept, so memory use is bounded by WHOLE_BYTES_MAX.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
import struct
from collections.abc import Callable, Iterator, Mapping
from typing import Any, BinaryIO, Final

from consilium.cli.inspect import decoder, documents
from consilium.cli.inspect.decoder import ShapeMismatch
from consilium.cli.inspect.shapes import shapes
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8

WHOLE_BYTES_MAX: Final = 80 * 1024 * 1024
"""The size limit of a file that is read whole, such as an erasure certificate or a proposal with its batches."""
UNPREFIXED_BYTES_MAX: Final = 16 * 1024 * 1024
"""The size limit of data without a magic prefix. A receipt is the largest such value."""
FRAME_BYTES_MAX: Final = 67 * 1024 * 1024
HEAD_BYTES: Final = 64
BACKUP_TAG: Final = b"\x12consilium/backup/1\x00"
ENVELOPE_HEAD_BYTES_MAX: Final = 64 * 1024
READ_BYTES: Final = 1024 * 1024
STORES: Final = ("chain", "vault", "shares")
ROW_LABELS: Final[Mapping[str, str]] = {
    "b": "blocks",
    "B": "batches",
    "c": "certificates",
    "r": "verdicts",
    "s": "entries of the state",
    "e": "events",
    "V": "envelopes",
    "K": "shares",
    "J": "releases",
}
"""The labels under which a backup's rows are counted, by the first byte of their keys."""
VOTES_MAGIC: Final = b"cnslvot"
VOTES: Final = struct.Struct(">8s32sQIB")
VOTES_SLOT_BYTES: Final = 16 * 1024
PROPOSAL: Final = struct.Struct(">8s32sQI32s")
CHECKSUM_BYTES: Final = 32
CARD_BYTES: Final = 95
_WORD: Final = re.compile(rb"[\s0-9A-Za-z+/=_-]+")


class Source:
    """A file or pipe whose first bytes can be examined before it is read."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.head = file.read(HEAD_BYTES)
        self._unread_head = self.head
        self.count = 0
        self.digest = hashlib.sha256()

    def read(self, length: int) -> bytes:
        """Read up to `length` bytes."""
        chunk, self._unread_head = self._unread_head[:length], self._unread_head[length:]
        if len(chunk) < length:
            chunk += self._file.read(length - len(chunk))
        self.count += len(chunk)
        self.digest.update(chunk)
        return chunk

    def read_exactly(self, length: int) -> bytes:
        """Read exactly `length` bytes. Raises `Refused` (`cli.cut_off`) if fewer remain."""
        chunk = self.read(length)
        if len(chunk) != length:
            raise Refused("cli.cut_off", f"it ends after {self.count} bytes, in the middle of a section")
        return chunk

    def read_all(self, bytes_max: int) -> bytes:
        """Read all remaining bytes. Raises `Refused` (`cli.not_ours`) if there are more than `bytes_max`."""
        raw = self.read(bytes_max + 1)
        if len(raw) > bytes_max:
            raise Refused("cli.not_ours", f"it is larger than the {bytes_max} bytes that this format allows")
        return raw


def inspect(file: BinaryIO) -> dict[str, Any]:
    """Return a file's kind and everything that can be read from it without a key.

    Raises:
        Refused: `cli.not_ours`, `cli.cut_off` or `codec.newer_version`.
    """
    source = Source(file)
    if not source.head:
        raise Refused("cli.not_ours", "it is empty")
    for magic, read in NAMED.items():
        if source.head.startswith(magic):
            try:
                return read(source)
            except ShapeMismatch as mismatch:
                raise Refused("cli.cut_off", f"it starts like a Consilium file, but {mismatch}") from None
    if _is_value(source.head):
        return _inspect_binary(source.read_all(UNPREFIXED_BYTES_MAX))
    return _inspect_text(source.read_all(UNPREFIXED_BYTES_MAX))


def _result(kind: str, version: int | None, value: Any, **extra_fields: Any) -> dict[str, Any]:
    return {"kind": kind, "version": version, **extra_fields, "value": value}


def _require_supported(kind: str, version: int, max_version: int) -> int:
    if version > max_version:
        raise Refused(
            "codec.newer_version",
            f"{kind}, version {version}; this program supports up to version {max_version}",
        )
    return version


# --- data without a magic prefix --------------------------------------------------------------------------------------


def _is_value(raw: bytes) -> bool:
    """Return whether the bytes start like an encoded value: a MessagePack array of 1 to 15 fields."""
    return 0x91 <= int.from_bytes(raw[:1], "big") <= 0x9F


def _inspect_binary(raw: bytes) -> dict[str, Any]:
    """Decode the bytes as the first matching type. Small values may match several, which are listed under `or`."""
    try:
        value = decoder.unpack(raw)
    except ShapeMismatch:
        raise Refused(
            "cli.cut_off", f"the {len(raw)} bytes start like MessagePack, but are not a complete value"
        ) from None
    matches: list[tuple[str, dict[str, Any]]] = []
    for kind, type_name in shapes().kinds.items():
        try:
            matches.append((kind, decoder.decode_fields(type_name, value)))
        except ShapeMismatch:
            _refuse_newer(kind, type_name, value)
    if not matches:
        return _inspect_list(value, len(raw))
    (kind, decoded_fields), *other_matches = matches
    type_name = shapes().kinds[kind]
    version = (
        _require_supported(kind, decoded_fields["version"], shapes().versions[type_name])
        if type_name in shapes().versions
        else None
    )
    extra_fields: dict[str, Any] = {"canonical": decoder.is_canonical(raw)}
    if other_matches:
        extra_fields["or"] = [other_kind for other_kind, _ in other_matches]
    return _result(kind, version, decoded_fields, bytes=len(raw), **extra_fields)


def _inspect_list(value: Any, length: int) -> dict[str, Any]:
    """Decode a list of values of one type, such as an institution's shares of an OPRF key."""
    for kind, type_name in shapes().kinds.items():
        try:
            decoded_values = [decoder.decode_fields(type_name, element) for element in value]
        except ShapeMismatch:
            continue
        max_version = shapes().versions.get(type_name)
        version = (
            None
            if max_version is None
            else _require_supported(
                kind, max(decoded_value["version"] for decoded_value in decoded_values), max_version
            )
        )
        return _result(kind, version, decoded_values, bytes=length)
    raise Refused("cli.not_ours", "it is MessagePack, but not a Consilium value")


def _refuse_newer(kind: str, type_name: str, value: Any) -> None:
    """Raise `codec.newer_version` if the value is a newer version of this type with additional fields."""
    fields, max_version = shapes().types[type_name], shapes().versions.get(type_name)
    if max_version is None or not isinstance(value, tuple) or len(value) <= len(fields):
        return
    version = value[0]
    if isinstance(version, int) and max_version < version < 128:
        try:
            decoder.decode_fields(type_name, value[: len(fields)])
        except ShapeMismatch:
            return
        _require_supported(kind, version, max_version)


# ---- text


def _inspect_text(raw: bytes) -> dict[str, Any]:
    """Decode text input: a Consilium JSON document, hexadecimal or base64 data, or a patient card code."""
    text = as_utf8(raw).strip()
    if text[:1] == b"{":
        kind, version, document = documents.read(text)
        max_version = shapes().documents.get(f"consilium-{kind}", version)
        return _result(kind, _require_supported(kind, version, max_version), document)
    if _WORD.fullmatch(text):
        compact_text = b"".join(text.split())
        for encoding, decode in WRITTEN.items():
            try:
                decoded_bytes = decode(compact_text)
            except ValueError, binascii.Error:
                continue
            if encoding == "base32" and len(decoded_bytes) == CARD_BYTES:
                return _inspect_card(decoded_bytes)
            if _is_value(decoded_bytes):
                return {**_inspect_binary(decoded_bytes), "written_in": encoding}
    raise Refused("cli.not_ours", "its format is not recognised")


def _inspect_card(raw: bytes) -> dict[str, Any]:
    """Decode the bytes of a patient card's code."""
    _require_supported("patient's card", raw[0], 1)
    not_after_ms = int.from_bytes(raw[21:26], "big") * 1000
    value = {
        "network": raw[1:5].hex(),
        "patient": raw[5:21].hex(),
        "not_after_ms": not_after_ms,
        "not_after_ms_utc": decoder.utc(not_after_ms),
        "signature": raw[26:90].hex(),
    }
    return _result("patient's card", raw[0], value)


WRITTEN: Final[Mapping[str, Callable[[bytes], bytes]]] = {
    "hexadecimal": lambda word: bytes.fromhex(word.decode("ascii")),
    "base32": lambda word: base64.b32decode(word),
    "base64": lambda word: base64.b64decode(
        word, b"-_" if re.search(rb"[-_]", word) else None, validate=True
    ),
}


# --- files with a magic prefix ----------------------------------------------------------------------------------------


def _is_signed(head: dict[str, Any], end_frame: dict[str, Any]) -> bool:
    """Return whether a backup's last frame has the signature of the node that its header names."""
    from nacl.exceptions import BadSignatureError
    from nacl.signing import VerifyKey

    chain_id, node = bytes.fromhex(head["chain_id"]), bytes.fromhex(head["node"])
    counts = b"".join(count.to_bytes(8, "big") for count in end_frame["rows"])
    signed_bytes = BACKUP_TAG + chain_id + node + counts + bytes.fromhex(end_frame["digest"])
    try:
        VerifyKey(node).verify(hashlib.sha256(signed_bytes).digest(), bytes.fromhex(end_frame["signature"]))
    except BadSignatureError:
        return False
    return True


def _inspect_backup(source: Source) -> dict[str, Any]:
    """Return a backup's header and row counts, and whether its digest and signature match."""
    version = _require_supported("backup", source.read_exactly(8)[7], 1)
    head: dict[str, Any] = {}
    row_counts: dict[str, dict[str, int]] = {name: {} for name in STORES}
    for preceding_digest, content in _frames(source):
        match content["is"]:
            case "Head" if not head:
                head = content
            case "Rows" if head:
                _count_rows(row_counts[STORES[content["store"]]], content["rows"])
            case "End" if head and not source.read(1):
                return _result(
                    "backup",
                    version,
                    {"head": head, "rows": row_counts, "end": content},
                    bytes=source.count,
                    is_whole=content["digest"] == preceding_digest and _is_signed(head, content),
                )
            case _:
                break
    raise Refused("cli.cut_off", "its sections are out of order")


def _frames(source: Source) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each frame of a backup with the digest of all preceding bytes. Only the keys of rows are kept."""
    while True:
        preceding_digest = source.digest.hexdigest()
        length = int.from_bytes(source.read_exactly(4), "big")
        if length > FRAME_BYTES_MAX:
            raise ShapeMismatch(f"a section claims to have {length} bytes")
        match decoder.unpack(source.read_exactly(length)):
            case ((2, int() as store, tuple() as rows),) if 0 <= store < len(STORES):
                yield preceding_digest, {"is": "Rows", "store": store, "rows": [_key(row) for row in rows]}
            case value:
                yield preceding_digest, decoder.decode_fields("_Frame", value)["content"]


def _key(row: object) -> bytes:
    match row:
        case (bytes() as key, bytes()):
            return key
    raise ShapeMismatch("a row is malformed")


def _count_rows(counts: dict[str, int], keys: list[bytes]) -> None:
    for key in keys:
        label = ROW_LABELS.get(key[:1].decode("latin-1"), "others")
        counts[label] = counts.get(label, 0) + 1


def _inspect_wallet(source: Source) -> dict[str, Any]:
    """Return a wallet's unencrypted fields. The encrypted part is neither decrypted nor shown."""
    file_version, body = _split_version_line(source, UNPREFIXED_BYTES_MAX)
    version = _require_supported("wallet", file_version, shapes().documents["consilium-wallet"])
    wallet_fields = decoder.decode_as("_File", body)
    _, _, _, _, ciphertext, _ = decoder.unpack(body)
    return _result("wallet", version, {**wallet_fields, "sealed": f"{len(ciphertext)} bytes, not opened"})


def _inspect_erasure(source: Source) -> dict[str, Any]:
    file_version, body = _split_version_line(source, WHOLE_BYTES_MAX)
    version = _require_supported("certificate of an erasure", file_version, shapes().versions["Certificate"])
    return _result(
        "certificate of an erasure", version, decoder.decode_as("Certificate", body), bytes=source.count
    )


def _inspect_conditions(source: Source) -> dict[str, Any]:
    file_version, body = _split_version_line(source, UNPREFIXED_BYTES_MAX)
    version = _require_supported("sealed conditions", file_version, 1)
    return _result(
        "sealed conditions", version, decoder.decode_as("SealedConditions", body), bytes=source.count
    )


def _split_version_line(source: Source, bytes_max: int) -> tuple[int, bytes]:
    """Return the version at the end of the first line, and the bytes after that line."""
    raw = source.read_all(bytes_max)
    line, _, body = raw.partition(b"\n")
    return _parse_version(line.rpartition(b" ")[2][:9]), body


def _inspect_envelope(source: Source) -> dict[str, Any]:
    """Return an encrypted record's header and the size of its payload."""
    length = int.from_bytes(source.read_exactly(4), "big")
    if not 0 < length <= ENVELOPE_HEAD_BYTES_MAX:
        raise Refused("cli.not_ours", "its format is not recognised")
    raw = source.read(length)
    try:
        head = decoder.decode_as("EnvelopeHead", raw)
    except ShapeMismatch:
        if len(raw) == length:
            raise Refused("cli.not_ours", "its format is not recognised") from None
        raise Refused("cli.cut_off", "it is a truncated encrypted record, or another kind of file") from None
    version = _require_supported("sealed record", head["version"], shapes().versions["EnvelopeHead"])
    payload_bytes = 0
    while chunk := source.read(READ_BYTES):
        payload_bytes += len(chunk)
    return _result("sealed record", version, head, bytes=source.count, payload_bytes=payload_bytes)


def _inspect_votes(source: Source) -> dict[str, Any]:
    """Return the newest intact entry of a validator's vote log. The file's first fixed-size slot is written last, so it
    may be empty.
    """
    raw = source.read_all(UNPREFIXED_BYTES_MAX)
    slots = [raw[start : start + VOTES_SLOT_BYTES] for start in range(0, len(raw), VOTES_SLOT_BYTES)]
    used_slots = [slot for slot in slots if slot.startswith(VOTES_MAGIC) and len(slot) > VOTES.size]
    if not used_slots:
        raise Refused("cli.not_ours", "its format is not recognised, or it is an empty vote log")
    version = _require_supported("votes", max(_parse_version(slot[7:8]) for slot in used_slots), 1)
    intact_entries = [
        (sequence, slot, byte_range) for slot in used_slots for sequence, byte_range in _intact_entry(slot)
    ]
    if not intact_entries:
        raise ShapeMismatch("it contains no intact vote")
    sequence, slot, (start, end) = max(intact_entries)
    value = {
        "owner": slot[8:40].hex(),
        "sequence": sequence,
        "votes": decoder.decode_as("Votes", slot[start:end]),
    }
    return _result("votes that a validator keeps", version, value)


def _intact_entry(slot: bytes) -> Iterator[tuple[int, tuple[int, int]]]:
    """Yield the sequence number and the byte range of the votes in one slot of a vote log file, if the slot's checksum
    is valid.
    """
    _, _, sequence, length, name_count = VOTES.unpack_from(slot)
    start = VOTES.size + name_count * 32
    end = start + length
    if length and hashlib.sha256(slot[:end]).digest() == slot[end : end + CHECKSUM_BYTES]:
        yield sequence, (start, end)


def _parse_version(text: bytes) -> int:
    if not text.isdigit():
        raise ShapeMismatch("it has no version")
    return int(text)


def _inspect_proposal(source: Source) -> dict[str, Any]:
    version = _require_supported("proposal", _parse_version(source.head[7:8]), 1)
    _, owner, sequence, length, block_hash = PROPOSAL.unpack(source.read_exactly(PROPOSAL.size))
    source.read_exactly(CHECKSUM_BYTES)
    if length > WHOLE_BYTES_MAX:
        raise ShapeMismatch(f"it claims to have {length} bytes")
    proposal = decoder.decode_as("_KeptProposal", source.read_exactly(length))
    value = {"owner": owner.hex(), "sequence": sequence, "block_hash": block_hash.hex(), "proposal": proposal}
    return _result("proposal that a validator keeps", version, value)


NAMED: Final[Mapping[bytes, Callable[[Source], dict[str, Any]]]] = {
    b"cnslbak": _inspect_backup,
    VOTES_MAGIC: _inspect_votes,
    b"\0\0\0\0": _inspect_votes,
    b"cnslprp": _inspect_proposal,
    b"consilium wallet ": _inspect_wallet,
    b"consilium erasure certificate ": _inspect_erasure,
    b"consilium obligations ": _inspect_conditions,
    b"\0": _inspect_envelope,
}
