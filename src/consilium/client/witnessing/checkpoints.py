"""Signed checkpoints, their keys and cosignatures, and inclusion proofs, in the C2SP text formats.

Sources: c2sp.org/signed-note, c2sp.org/tlog-checkpoint, c2sp.org/tlog-cosignature, c2sp.org/tlog-proof.
"""

from __future__ import annotations

import base64
import hashlib
import re
import struct
from dataclasses import dataclass, replace
from typing import Final

import nacl.exceptions
import nacl.signing

from consilium.ledger.crypto import DIGEST_BYTES, KEY_BYTES, SIGNATURE_BYTES
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import PATH_HASHES_MAX

LOG_KEY: Final = 1
"""The signature type of a log's key: Ed25519 over the note's text."""
WITNESS_KEY: Final = 4
"""The signature type of a witness's key: Ed25519 over a time and the note's text."""
ML_DSA_WITNESS_KEY: Final = 6
"""The signature type of a witness's post-quantum key: ML-DSA-44 over its name, a time, the origin, size and root."""
KEY_SIZES: Final = {LOG_KEY: KEY_BYTES, WITNESS_KEY: KEY_BYTES, ML_DSA_WITNESS_KEY: 1_312}
NAME_BYTES_MAX: Final = 255
"""The longest witness name and origin that an ML-DSA cosignature can cover."""
KEY_ID_BYTES: Final = 4
TIME_BYTES: Final = 8
TIME_MAX_S: Final = 253_402_300_799
"""The latest accepted time, which is the end of the year 9999. Date types cannot represent later times."""
SIGNATURES_MAX: Final = 100
PROOF_BYTES_MAX: Final = 256 * 1024
"""This leaves room for the ML-DSA cosignatures of the largest policy."""
PROOF_HEADER: Final = "c2sp.org/tlog-proof@v1"
PROOF_SUFFIX: Final = ".tlog-proof"

_NUMBER: Final = re.compile(r"0|[1-9][0-9]{0,18}")
_CONTROL: Final = re.compile(r"[\x00-\x09\x0b-\x1f]")
_SIGNATURE_LINE: Final = re.compile(r"— ([^\s+]+) (\S+)")
_VERIFIER_KEY: Final = re.compile(r"([^\s+]+)\+([0-9a-fA-F]{8})\+(\S+)")


@dataclass(frozen=True, slots=True)
class Signature:
    """One signature line of a note. `value` starts with the key's id."""

    name: str
    value: bytes

    def __str__(self) -> str:
        return f"— {self.name} {to_base64(self.value)}\n"


@dataclass(frozen=True, slots=True)
class VerifierKey:
    """The named public key of a log or a witness."""

    name: str
    kind: int
    public: bytes

    @classmethod
    def parse(cls, text: str, signature_type: int, *other_types: int) -> VerifierKey:
        """Parse `name+id+key`. Raises Refused `witness.malformed`."""
        match = _VERIFIER_KEY.fullmatch(text)
        if match is None:
            raise Refused("witness.malformed", "expected a verifier key of the form name+id+key")
        raw = _from_base64(match[3])
        signature_types = (signature_type, *other_types)
        if raw[0] not in signature_types or len(raw) != 1 + KEY_SIZES[raw[0]]:
            type_names = " or ".join(map(str, signature_types))
            raise Refused("witness.malformed", f"expected a key of signature type {type_names}")
        key = cls(match[1], raw[0], raw[1:])
        if key.id != bytes.fromhex(match[2]):
            raise Refused("witness.malformed", "the key's id does not match its name and value")
        return key

    @property
    def id(self) -> bytes:
        """The four bytes that identify the key in a signature line."""
        key_material = self.name.encode() + b"\n" + bytes([self.kind]) + self.public
        return hashlib.sha256(key_material).digest()[:KEY_ID_BYTES]

    def __str__(self) -> str:
        return f"{self.name}+{self.id.hex()}+{to_base64(bytes([self.kind]) + self.public)}"


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A log's statement that its first `size` entries have this Merkle root, with unverified signatures."""

    origin: str
    size: int
    root: bytes
    extensions: tuple[str, ...] = ()
    signatures: tuple[Signature, ...] = ()

    @classmethod
    def parse(cls, text: str) -> Checkpoint:
        """Parse a signed note. Raises Refused `witness.malformed`."""
        body, _, signatures = text.partition("\n\n")
        lines = body.split("\n")
        if len(lines) < 3 or not lines[0] or _CONTROL.search(text):
            raise Refused("witness.malformed", "a checkpoint needs an origin, a size and a root hash")
        size, root = parse_number(lines[1]), parse_hash(lines[2])
        return cls(lines[0], size, root, tuple(lines[3:]), parse_signatures(signatures))

    @property
    def body(self) -> bytes:
        """The text that signatures and timestamps cover."""
        lines = (self.origin, str(self.size), to_base64(self.root), *self.extensions)
        return "".join(f"{line}\n" for line in lines).encode()

    def __str__(self) -> str:
        return f"{self.body.decode()}\n{''.join(map(str, self.signatures))}"

    def with_signatures(self, *new_signatures: Signature) -> Checkpoint:
        """Return the checkpoint with additional signatures."""
        return replace(self, signatures=(*self.signatures, *new_signatures))

    def signed(self, seed: bytes) -> Checkpoint:
        """Return the checkpoint with the signature of the log whose Ed25519 seed is given."""
        signer = nacl.signing.SigningKey(seed)
        key = VerifierKey(self.origin, LOG_KEY, bytes(signer.verify_key))
        return self.with_signatures(Signature(key.name, key.id + signer.sign(self.body).signature))

    def cosigned_message(self, time_s: int) -> bytes:
        """Return the bytes that a witness signs at a time."""
        return f"cosignature/v1\ntime {time_s}\n".encode() + self.body

    def signature_of(self, key: VerifierKey) -> Signature | None:
        """Return the key's verified signature, or None if the key did not sign.

        Raises Refused `witness.bad_signature` if a line names the key but does not verify.
        """
        key_id = key.id
        matching_signatures = [
            signature
            for signature in self.signatures
            if signature.name == key.name and signature.value.startswith(key_id)
        ]
        if not all(self._verifies(key, signature) for signature in matching_signatures):
            raise Refused("witness.bad_signature", f"the signature of {key.name} is invalid")
        return matching_signatures[0] if matching_signatures else None

    def _verifies(self, key: VerifierKey, signature: Signature) -> bool:
        if key.kind == ML_DSA_WITNESS_KEY:
            return self._verifies_ml_dsa(key, signature)
        is_cosignature = key.kind == WITNESS_KEY
        if len(signature.value) != KEY_ID_BYTES + TIME_BYTES * is_cosignature + SIGNATURE_BYTES:
            return False
        if is_cosignature and cosignature_time_s(signature) > TIME_MAX_S:
            return False
        message = self.cosigned_message(cosignature_time_s(signature)) if is_cosignature else self.body
        try:
            nacl.signing.VerifyKey(key.public).verify(message, signature.value[-SIGNATURE_BYTES:])
        except nacl.exceptions.BadSignatureError:
            return False
        return True

    def _verifies_ml_dsa(self, key: VerifierKey, signature: Signature) -> bool:
        from cryptography.exceptions import InvalidSignature
        from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PublicKey

        name, origin, time_s = key.name.encode(), self.origin.encode(), cosignature_time_s(signature)
        # A time of zero means that the witness does not say when it saw the checkpoint, which a receipt needs.
        if max(len(name), len(origin)) > NAME_BYTES_MAX or not 0 < time_s <= TIME_MAX_S:
            return False
        message = b"subtree/v1\n\0" + bytes([len(name)]) + name + time_s.to_bytes(TIME_BYTES)
        message += bytes([len(origin)]) + origin + struct.pack(">QQ", 0, self.size) + self.root
        try:
            MLDSA44PublicKey.from_public_bytes(key.public).verify(
                signature.value[KEY_ID_BYTES + TIME_BYTES :], message
            )
        except InvalidSignature, ValueError:
            return False
        return True


@dataclass(frozen=True, slots=True)
class WitnessProof:
    """The Merkle path from the header at height `index` to a checkpoint.

    `extra` holds that header's hash. It is not trusted: a verifier uses it only to tell a wrong header from a wrong
    path.
    """

    index: int
    path: tuple[bytes, ...]
    checkpoint: Checkpoint
    extra: bytes = b""

    @classmethod
    def parse(cls, raw: bytes) -> WitnessProof:
        """Parse a `.tlog-proof` file with any line endings. Raises Refused `witness.malformed`."""
        if len(raw) > PROOF_BYTES_MAX:
            raise Refused("witness.malformed", f"the proof has more than {PROOF_BYTES_MAX} bytes")
        text = decode_text(raw).removeprefix("\ufeff").replace("\r\n", "\n").rstrip("\n") + "\n"
        head, _, note = text.partition("\n\n")
        first_line, *lines = head.split("\n")
        if first_line != PROOF_HEADER:
            raise Refused("witness.malformed", f"the proof does not start with {PROOF_HEADER}")
        has_extra = bool(lines) and lines[0].startswith("extra ")
        extra = _from_base64(lines.pop(0).removeprefix("extra ")) if has_extra else b""
        if not 1 <= len(lines) <= 1 + PATH_HASHES_MAX or not lines[0].startswith("index "):
            raise Refused("witness.malformed", f"a proof needs an index and at most {PATH_HASHES_MAX} hashes")
        index = parse_number(lines[0].removeprefix("index "))
        return cls(index, tuple(map(parse_hash, lines[1:])), Checkpoint.parse(note), extra)

    def __str__(self) -> str:
        extra = [f"extra {to_base64(self.extra)}"] if self.extra else []
        lines = (PROOF_HEADER, *extra, f"index {self.index}", *map(to_base64, self.path))
        return "\n".join((*lines, "", str(self.checkpoint)))


def origin_of(name: str, chain_id: bytes) -> str:
    """Return the origin line of an institution's log. It ends with the chain id, so each chain has a separate log."""
    return f"{name}/{chain_id.hex()}"


def is_origin_of(origin: str, chain_id: bytes) -> bool:
    """Return whether an origin line names a log of this chain."""
    return origin.endswith(origin_of("", chain_id))


def cosignature_time_s(signature: Signature) -> int:
    """Return the time in a cosignature, in seconds since 1970."""
    return int.from_bytes(signature.value[KEY_ID_BYTES : KEY_ID_BYTES + TIME_BYTES])


def parse_signatures(text: str) -> tuple[Signature, ...]:
    """Parse one or more signature lines. Raises Refused `witness.malformed`."""
    *lines, trailing_text = text.split("\n")
    matches = [match for line in lines[:SIGNATURES_MAX] if (match := _SIGNATURE_LINE.fullmatch(line))]
    if trailing_text or not lines or len(matches) != len(lines):
        raise Refused("witness.malformed", f"expected 1 to {SIGNATURES_MAX} signature lines")
    return tuple(Signature(match[1], _from_base64(match[2])) for match in matches)


def parse_number(text: str) -> int:
    """Parse a tree size or an index. Raises Refused `witness.malformed`."""
    if not _NUMBER.fullmatch(text):
        raise Refused("witness.malformed", "expected a decimal number without leading zeros")
    return int(text)


def parse_hash(text: str) -> bytes:
    """Parse a SHA-256 hash in base64. Raises Refused `witness.malformed`."""
    raw = _from_base64(text)
    if len(raw) != DIGEST_BYTES:
        raise Refused("witness.malformed", f"expected a hash of {DIGEST_BYTES} bytes")
    return raw


def decode_text(raw: bytes) -> str:
    """Decode UTF-8. Raises Refused `witness.malformed`."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise Refused("witness.malformed", "the text is not UTF-8") from None


def to_base64(raw: bytes) -> str:
    """Encode bytes in standard base64."""
    return base64.b64encode(raw).decode()


def _from_base64(text: str) -> bytes:
    try:
        raw = base64.b64decode(text, validate=True)
    except ValueError:
        raw = b""
    if not raw or to_base64(raw) != text:
        raise Refused("witness.malformed", "expected canonical base64")
    return raw
