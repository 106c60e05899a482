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
NAMELESS_BYTES_MAX: Final = 16 * 1024 * 1024
"""The size limit of data without a magic prefix. A receipt is the largest such value."""
FRAME_BYTES_MAX: Final = 67 * 1024 * 1024
HEAD_BYTES: Final = 64
BACKUP_TAG: Final = b"\x12consilium/backup/1\x00"
ENVELOPE_HEAD_BYTES_MAX: Final = 64 * 1024
READ_BYTES: Final = 1024 * 1024
STORES: Final = ("chain", "vault", "shares")
ROWS: Final[Mapping[str, str]] = {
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
        self._ahead = self.head
        self.count = 0
        self.digest = hashlib.sha256()

    def read(self, length: int) -> bytes:
        """Read up to `length` bytes."""
        piece, self._ahead = self._ahead[:length], self._ahead[length:]
        if len(piece) < length:
            piece += self._file.read(length - len(piece))
        self.count += len(piece)
        self.digest.update(piece)
        return piece

    def exactly(self, length: int) -> bytes:
        """Read exactly `length` bytes. Raises `Refused` (`cli.cut_off`) if fewer remain."""
        piece = self.read(length)
        if len(piece) != length:
            raise Refused("cli.cut_off", f"it ends after {self.count} bytes, in the middle of a section")
        return piece

    def whole(self, bytes_max: int) -> bytes:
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
    for beginning, read in NAMED.items():
        if source.head.startswith(beginning):
            try:
                return read(source)
            except ShapeMismatch as unfit:
                raise Refused("cli.cut_off", f"it starts like a Consilium file, but {unfit}") from None
    if _is_value(source.head):
        return _bytes(source.whole(NAMELESS_BYTES_MAX))
    return _text(source.whole(NAMELESS_BYTES_MAX))


def _result(kind: str, version: int | None, value: Any, **more: Any) -> dict[str, Any]:
    return {"kind": kind, "version": version, **more, "value": value}


def _known(kind: str, found: int, newest: int) -> int:
    if found > newest:
        raise Refused(
            "codec.newer_version", f"{kind}, version {found}; this program supports up to version {newest}"
        )
    return found


# --- data without a magic prefix --------------------------------------------------------------------------------------


def _is_value(raw: bytes) -> bool:
    """Return whether the bytes start like an encoded value: a MessagePack array of 1 to 15 fields."""
    return 0x91 <= int.from_bytes(raw[:1], "big") <= 0x9F


def _bytes(raw: bytes) -> dict[str, Any]:
    """Decode the bytes as the first matching type. Small values may match several, which are listed under `or`."""
    try:
        value = decoder.unpacked(raw)
    except ShapeMismatch:
        raise Refused(
            "cli.cut_off", f"the {len(raw)} bytes start like MessagePack, but are not a complete value"
        ) from None
    fitting: list[tuple[str, dict[str, Any]]] = []
    for kind, name in shapes().kinds.items():
        try:
            fitting.append((kind, decoder.structure(name, value)))
        except ShapeMismatch:
            _refuse_newer(kind, name, value)
    if not fitting:
        return _several(value, len(raw))
    (kind, said), *others = fitting
    name = shapes().kinds[kind]
    version = _known(kind, said["version"], shapes().versions[name]) if name in shapes().versions else None
    more: dict[str, Any] = {"canonical": decoder.is_canonical(raw)}
    if others:
        more["or"] = [other for other, _ in others]
    return _result(kind, version, said, bytes=len(raw), **more)


def _several(value: Any, length: int) -> dict[str, Any]:
    """Decode a list of values of one type, such as an institution's shares of an OPRF key."""
    for kind, name in shapes().kinds.items():
        try:
            said = [decoder.structure(name, one) for one in value]
        except ShapeMismatch:
            continue
        newest = shapes().versions.get(name)
        version = None if newest is None else _known(kind, max(one["version"] for one in said), newest)
        return _result(kind, version, said, bytes=length)
    raise Refused("cli.not_ours", "it is MessagePack, but not a Consilium value")


def _refuse_newer(kind: str, name: str, value: Any) -> None:
    """Raise `codec.newer_version` if the value is a newer version of this type with additional fields."""
    fields, newest = shapes().types[name], shapes().versions.get(name)
    if newest is None or not isinstance(value, tuple) or len(value) <= len(fields):
        return
    found = value[0]
    if isinstance(found, int) and newest < found < 128:
        try:
            decoder.structure(name, value[: len(fields)])
        except ShapeMismatch:
            return
        _known(kind, found, newest)


# ---- text


def _text(raw: bytes) -> dict[str, Any]:
    """Decode text input: a Consilium JSON document, hexadecimal or base64 data, or a patient card code."""
    text = as_utf8(raw).strip()
    if text[:1] == b"{":
        kind, version, said = documents.read(text)
        newest = shapes().documents.get(f"consilium-{kind}", version)
        return _result(kind, _known(kind, version, newest), said)
    if _WORD.fullmatch(text):
        word = b"".join(text.split())
        for how, decode in WRITTEN.items():
            try:
                held = decode(word)
            except (ValueError, binascii.Error):
                continue
            if how == "base32" and len(held) == CARD_BYTES:
                return _card(held)
            if _is_value(held):
                return {**_bytes(held), "written_in": how}
    raise Refused("cli.not_ours", "its format is not recognised")


def _card(raw: bytes) -> dict[str, Any]:
    """Decode the bytes of a patient card's code."""
    _known("patient's card", raw[0], 1)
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


def _is_signed(head: dict[str, Any], end: dict[str, Any]) -> bool:
    """Return whether a backup's last frame has the signature of the node that its header names."""
    from nacl.exceptions import BadSignatureError
    from nacl.signing import VerifyKey

    chain_id, node = bytes.fromhex(head["chain_id"]), bytes.fromhex(head["node"])
    counts = b"".join(count.to_bytes(8, "big") for count in end["rows"])
    signed = BACKUP_TAG + chain_id + node + counts + bytes.fromhex(end["digest"])
    try:
        VerifyKey(node).verify(hashlib.sha256(signed).digest(), bytes.fromhex(end["signature"]))
    except BadSignatureError:
        return False
    return True


def _backup(source: Source) -> dict[str, Any]:
    """Return a backup's header and row counts, and whether its digest and signature match."""
    version = _known("backup", source.exactly(8)[7], 1)
    head: dict[str, Any] = {}
    rows: dict[str, dict[str, int]] = {name: {} for name in STORES}
    for before, content in _frames(source):
        match content["is"]:
            case "Head" if not head:
                head = content
            case "Rows" if head:
                _count(rows[STORES[content["store"]]], content["rows"])
            case "End" if head and not source.read(1):
                return _result(
                    "backup",
                    version,
                    {"head": head, "rows": rows, "end": content},
                    bytes=source.count,
                    is_whole=content["digest"] == before and _is_signed(head, content),
                )
            case _:
                break
    raise Refused("cli.cut_off", "its sections are out of order")


def _frames(source: Source) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each frame of a backup with the digest of all preceding bytes. Only the keys of rows are kept."""
    while True:
        before = source.digest.hexdigest()
        length = int.from_bytes(source.exactly(4), "big")
        if length > FRAME_BYTES_MAX:
            raise ShapeMismatch(f"a section claims to have {length} bytes")
        match decoder.unpacked(source.exactly(length)):
            case ((2, int() as store, tuple() as rows),) if 0 <= store < len(STORES):
                yield before, {"is": "Rows", "store": store, "rows": [_key(row) for row in rows]}
            case value:
                yield before, decoder.structure("_Frame", value)["content"]


def _key(row: object) -> bytes:
    match row:
        case (bytes() as key, bytes()):
            return key
    raise ShapeMismatch("a row is malformed")


def _count(counts: dict[str, int], keys: list[bytes]) -> None:
    for key in keys:
        what = ROWS.get(key[:1].decode("latin-1"), "others")
        counts[what] = counts.get(what, 0) + 1


def _wallet(source: Source) -> dict[str, Any]:
    """Return a wallet's unencrypted fields. The encrypted part is neither decrypted nor shown."""
    head, body = _after_name(source, NAMELESS_BYTES_MAX)
    version = _known("wallet", head, shapes().documents["consilium-wallet"])
    said = decoder.named("_File", body)
    _, _, _, _, sealed, _ = decoder.unpacked(body)
    return _result("wallet", version, {**said, "sealed": f"{len(sealed)} bytes, not opened"})


def _erasure(source: Source) -> dict[str, Any]:
    head, body = _after_name(source, WHOLE_BYTES_MAX)
    version = _known("certificate of an erasure", head, shapes().versions["Certificate"])
    return _result(
        "certificate of an erasure", version, decoder.named("Certificate", body), bytes=source.count
    )


def _conditions(source: Source) -> dict[str, Any]:
    head, body = _after_name(source, NAMELESS_BYTES_MAX)
    version = _known("sealed conditions", head, 1)
    return _result("sealed conditions", version, decoder.named("SealedConditions", body), bytes=source.count)


def _after_name(source: Source, bytes_max: int) -> tuple[int, bytes]:
    """Return the version at the end of the first line, and the bytes after that line."""
    raw = source.whole(bytes_max)
    line, _, body = raw.partition(b"\n")
    return _digit(line.rpartition(b" ")[2][:9]), body


def _envelope(source: Source) -> dict[str, Any]:
    """Return an encrypted record's header and the size of its payload."""
    length = int.from_bytes(source.exactly(4), "big")
    if not 0 < length <= ENVELOPE_HEAD_BYTES_MAX:
        raise Refused("cli.not_ours", "its format is not recognised")
    raw = source.read(length)
    try:
        head = decoder.named("EnvelopeHead", raw)
    except ShapeMismatch:
        if len(raw) == length:
            raise Refused("cli.not_ours", "its format is not recognised") from None
        raise Refused("cli.cut_off", "it is a truncated encrypted record, or another kind of file") from None
    version = _known("sealed record", head["version"], shapes().versions["EnvelopeHead"])
    sealed = 0
    while piece := source.read(READ_BYTES):
        sealed += len(piece)
    return _result("sealed record", version, head, bytes=source.count, payload_bytes=sealed)


def _votes(source: Source) -> dict[str, Any]:
    """Return the newest intact entry of a validator's vote log. The first slot is used last, so it may be empty."""
    raw = source.whole(NAMELESS_BYTES_MAX)
    slots = [raw[start : start + VOTES_SLOT_BYTES] for start in range(0, len(raw), VOTES_SLOT_BYTES)]
    written = [slot for slot in slots if slot.startswith(VOTES_MAGIC) and len(slot) > VOTES.size]
    if not written:
        raise Refused("cli.not_ours", "its format is not recognised, or it is an empty vote log")
    version = _known("votes", max(_digit(slot[7:8]) for slot in written), 1)
    whole = [(sequence, slot, end) for slot in written for sequence, end in _whole(slot)]
    if not whole:
        raise ShapeMismatch("it contains no intact vote")
    sequence, slot, (start, end) = max(whole)
    value = {
        "owner": slot[8:40].hex(),
        "sequence": sequence,
        "votes": decoder.named("Votes", slot[start:end]),
    }
    return _result("votes that a validator keeps", version, value)


def _whole(slot: bytes) -> Iterator[tuple[int, tuple[int, int]]]:
    """Yield a slot's sequence number and the range of its votes, if its checksum is valid."""
    _, _, sequence, length, names = VOTES.unpack_from(slot)
    start = VOTES.size + names * 32
    end = start + length
    if length and hashlib.sha256(slot[:end]).digest() == slot[end : end + CHECKSUM_BYTES]:
        yield sequence, (start, end)


def _digit(text: bytes) -> int:
    if not text.isdigit():
        raise ShapeMismatch("it has no version")
    return int(text)


def _proposal(source: Source) -> dict[str, Any]:
    version = _known("proposal", _digit(source.head[7:8]), 1)
    _, owner, sequence, length, name = PROPOSAL.unpack(source.exactly(PROPOSAL.size))
    source.exactly(CHECKSUM_BYTES)
    if length > WHOLE_BYTES_MAX:
        raise ShapeMismatch(f"it claims to have {length} bytes")
    proposal = decoder.named("_KeptProposal", source.exactly(length))
    value = {"owner": owner.hex(), "sequence": sequence, "block_hash": name.hex(), "proposal": proposal}
    return _result("proposal that a validator keeps", version, value)


NAMED: Final[Mapping[bytes, Callable[[Source], dict[str, Any]]]] = {
    b"cnslbak": _backup,
    VOTES_MAGIC: _votes,
    b"\0\0\0\0": _votes,
    b"cnslprp": _proposal,
    b"consilium wallet ": _wallet,
    b"consilium erasure certificate ": _erasure,
    b"consilium obligations ": _conditions,
    b"\0": _envelope,
}
