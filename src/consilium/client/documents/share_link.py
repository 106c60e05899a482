"""The cryptography of patient share links and of the private data behind them.

A link is a 16-byte secret. It derives the link key (`link_key_of`), with which the recipient authenticates to nodes,
and, with the passcode, the *answer* that nodes require before they return the private data. That data has two
parts. The owner part describes the link to the patient on any device. The guest part holds the recipient's keys,
encrypted under a key derived from link and passcode. A node therefore cannot guess the passcode offline unless it
obtains the link.
"""

from __future__ import annotations

import re
import secrets
import unicodedata
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Annotated, Final

import msgspec

from consilium.client.crypto import boxes
from consilium.client.crypto.boxes import BoxKey
from consilium.client.rpc.private_data_calls import CHECK_BYTES, LETTER_BYTES_MAX, check_of
from consilium.contracts.kernel.classes import CLASSES_MAX, ClassCode
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag
from consilium.ledger.errors import Refused

VERSION: Final = 1
SECRET_BYTES: Final = 16
PASSCODE_DIGITS: Final = 6
TEXT_CHARS_MAX: Final = 100
"""The length limit of a passcode, label or name."""
PAGE: Final = "#/open/"
"""The text between the portal's address and the token. Browsers do not send the part after `#` to servers."""

_LINK_KEY: Final = Tag("consilium/guest-door/1")
_ANSWER: Final = Tag("consilium/guest-answer/1")
_KEY: Final = Tag("consilium/guest-key/1")
_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]*")
_TOKEN_CHARS: Final = 22
_IGNORED_CATEGORIES: Final = frozenset({"Cc", "Cf", "Pd", "Zl", "Zp", "Zs"})
"""The Unicode categories ignored in a passcode: spaces, hyphens and invisible characters."""

Text = Annotated[str, msgspec.Meta(max_length=TEXT_CHARS_MAX)]
Secret = Annotated[bytes, msgspec.Meta(min_length=SECRET_BYTES, max_length=SECRET_BYTES)]


class GuestLetter(codec.Wire, frozen=True):
    """The encrypted private data of a share link, with one part for the patient and one for the guest."""

    version: codec.Uint
    owner: bytes
    guest: bytes


class Own(codec.Wire, frozen=True):
    """The patient's part of a share link: its secret, passcode and recipient label."""

    secret: Secret
    passcode: Text
    label: Text

    def __repr__(self) -> str:
        return f"Own({self.label!r})"


class SharedClass(codec.Wire, frozen=True):
    """A compartment that the guest may request, with its sensitivity category."""

    compartment: codec.Bytes16
    class_code: ClassCode


class Shared(codec.Wire, frozen=True):
    """The part of a share link's encrypted data that its recipient reads: the root secret of the recipient's wallet,
    the patient, the shared compartments, the recipient's label and the sharer's name.
    """

    root: codec.Bytes32
    patient: codec.Bytes16
    compartments: Annotated[tuple[SharedClass, ...], msgspec.Meta(max_length=CLASSES_MAX)]
    label: Text
    name: Text

    def __repr__(self) -> str:
        return f"Shared({self.patient.hex()}, {self.label!r})"


def new_secret() -> bytes:
    """Generate the secret of a new share link."""
    return secrets.token_bytes(SECRET_BYTES)


def new_passcode() -> str:
    """Generate a numeric passcode that is easy to give over the phone."""
    return f"{secrets.randbelow(10**PASSCODE_DIGITS):0{PASSCODE_DIGITS}}"


def token_of(secret: bytes) -> str:
    """Encode a link secret as the URL-safe token in the link."""
    return urlsafe_b64encode(secret).rstrip(b"=").decode()


def secret_in(link: str) -> bytes:
    """Extract the secret from a share link or bare token. Raises Refused `guest.bad_link`.

    Trailing punctuation is ignored, because email clients often include it in a link.
    """
    token_match = _TOKEN.match(link.strip().rpartition(PAGE)[2])
    token = token_match[0] if token_match else ""
    if len(token) != _TOKEN_CHARS:
        raise Refused("guest.bad_link", "a link ends in 22 letters, digits, - and _")
    secret = urlsafe_b64decode(f"{token}==")
    if token_of(secret) != token:
        raise Refused(
            "guest.bad_link", "the end of the link is not valid; check that it was copied correctly"
        )
    return secret


def link_key_of(secret: bytes) -> SigningKey:
    """Derive the signing key with which the holder of a link authenticates to nodes."""
    return SigningKey(_LINK_KEY.digest(secret))


def answer_of(secret: bytes, passcode: str) -> Digest:
    """Derive the value that nodes require before they return a link's private data.

    Spaces and hyphens in the passcode are ignored, and digits of any script are accepted. An empty passcode means
    none.
    """
    significant_chars = (char for char in passcode if unicodedata.category(char) not in _IGNORED_CATEGORIES)
    normalised_passcode = "".join(str(unicodedata.decimal(char, char)) for char in significant_chars)
    return _ANSWER.digest(secret, normalised_passcode.encode())


def seal(owner_part: Own, guest_part: Shared, patient_key: bytes) -> bytes:
    """Build a share link's encrypted private data.

    `patient_key` is the patient's X25519 key. Raises Refused `guest.bad_text`.
    """
    if (
        max(map(len, (owner_part.passcode, owner_part.label, guest_part.label, guest_part.name)))
        > TEXT_CHARS_MAX
    ):
        raise Refused(
            "guest.bad_text", f"a passcode, label or name can have at most {TEXT_CHARS_MAX} characters"
        )
    passcode_proof = answer_of(owner_part.secret, owner_part.passcode)
    key = _KEY.digest(owner_part.secret, passcode_proof)
    encrypted_guest_part = boxes.encrypt(key, boxes.SINGLE_USE, codec.encode(guest_part), b"")
    encrypted_owner_part = boxes.seal_to(patient_key, codec.encode(owner_part))
    return check_of(passcode_proof) + codec.encode(
        GuestLetter(VERSION, encrypted_owner_part, encrypted_guest_part)
    )


def open_own(private_data: bytes, key: BoxKey) -> Own:
    """Decrypt the patient's part of a share link. Raises Refused `codec.*` or `sealing.wrong_key`."""
    return codec.decode(boxes.open_sealed(key, _decode_parts(private_data).owner), Own, LETTER_BYTES_MAX)


def open_shared(private_data: bytes, secret: bytes, passcode_proof: bytes) -> Shared:
    """Decrypt the guest's part of a share link. Raises Refused `codec.*` or `sealing.damaged`."""
    key = _KEY.digest(secret, passcode_proof)
    raw = boxes.decrypt(key, boxes.SINGLE_USE, _decode_parts(private_data).guest, b"")
    return codec.decode(raw, Shared, LETTER_BYTES_MAX)


def _decode_parts(private_data: bytes) -> GuestLetter:
    parts = codec.decode(private_data[CHECK_BYTES:], GuestLetter, LETTER_BYTES_MAX)
    if parts.version != VERSION:
        raise Refused("codec.newer_version", f"the share link's data has unsupported version {parts.version}")
    return parts
