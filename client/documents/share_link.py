"""A link by which a patient shares, and the letter behind it.

The link is a secret of 16 bytes. From it follows the *door*, a signing key by which nodes know whoever has the link;
and together with a passcode the *answer*, without which they do not give the letter. The letter has two halves: one
tells the patient, on any device, what the link is; the other has the keys of the guest, under a key that takes link and
passcode. So a node has nothing by which to guess the passcode, unless somebody shows it the link.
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
from consilium.client.rpc.letters import CHECK_BYTES, LETTER_BYTES_MAX, check_of
from consilium.contracts.kernel.classes import CLASSES_MAX, ClassCode
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag
from consilium.ledger.errors import Refused

VERSION: Final = 1
SECRET_BYTES: Final = 16
PASSCODE_DIGITS: Final = 6
TEXT_CHARS_MAX: Final = 100
"""Of a passcode, a label and a name."""
PAGE: Final = "#/open/"
"""Between a portal's address and the token. What is behind `#` reaches no server."""

_DOOR: Final = Tag("consilium/guest-door/1")
_ANSWER: Final = Tag("consilium/guest-answer/1")
_KEY: Final = Tag("consilium/guest-key/1")
_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]*")
_TOKEN_CHARS: Final = 22
_UNSPOKEN: Final = frozenset({"Cc", "Cf", "Pd", "Zl", "Zp", "Zs"})
"""Unicode's categories of what nobody says of a passcode: gaps, hyphens, and marks that cannot be seen."""

Text = Annotated[str, msgspec.Meta(max_length=TEXT_CHARS_MAX)]
Secret = Annotated[bytes, msgspec.Meta(min_length=SECRET_BYTES, max_length=SECRET_BYTES)]


class GuestLetter(codec.Wire, frozen=True):
    """What stands behind the check of the answer: a half for each reader."""

    version: codec.Uint
    owner: bytes
    guest: bytes


class Own(codec.Wire, frozen=True):
    """The patient's half: the link itself, and whom it is for."""

    secret: Secret
    passcode: Text
    label: Text

    def __repr__(self) -> str:
        return f"Own({self.label!r})"


class SharedClass(codec.Wire, frozen=True):
    """A compartment that the guest may ask for, and of which class it is."""

    compartment: codec.Bytes16
    class_code: ClassCode


class Shared(codec.Wire, frozen=True):
    """The guest's half: from which `root` their keys follow, whose records, and what the patient says: whom the link is
    for, and who shares."""

    root: codec.Bytes32
    patient: codec.Bytes16
    compartments: Annotated[tuple[SharedClass, ...], msgspec.Meta(max_length=CLASSES_MAX)]
    label: Text
    name: Text

    def __repr__(self) -> str:
        return f"Shared({self.patient.hex()}, {self.label!r})"


def new_secret() -> bytes:
    """Of a fresh link."""
    return secrets.token_bytes(SECRET_BYTES)


def new_passcode() -> str:
    """Digits that can be told by phone."""
    return f"{secrets.randbelow(10**PASSCODE_DIGITS):0{PASSCODE_DIGITS}}"


def token_of(secret: bytes) -> str:
    """The secret as it stands in a link."""
    return urlsafe_b64encode(secret).rstrip(b"=").decode()


def secret_in(link: str) -> bytes:
    """The secret of a link, or of its token alone. Mail programs take a dot or a bracket behind a link for a part of
    it. Raises Refused `guest.bad_link`."""
    found = _TOKEN.match(link.strip().rpartition(PAGE)[2])
    token = found[0] if found else ""
    if len(token) != _TOKEN_CHARS:
        raise Refused("guest.bad_link", "a link ends in 22 letters, digits, - and _")
    secret = urlsafe_b64decode(f"{token}==")
    if token_of(secret) != token:
        raise Refused("guest.bad_link", "no link ends like this one")
    return secret


def door_of(secret: bytes) -> SigningKey:
    """The link's own key."""
    return SigningKey(_DOOR.digest(secret))


def answer_of(secret: bytes, passcode: str) -> Digest:
    """What a node asks for. People write a passcode with gaps and hyphens, and in the digits of their script; one that
    is empty is none."""
    spoken = (one for one in passcode if unicodedata.category(one) not in _UNSPOKEN)
    said = "".join(str(unicodedata.decimal(one, one)) for one in spoken)
    return _ANSWER.digest(secret, said.encode())


def seal(own: Own, shared: Shared, patient: bytes) -> bytes:
    """The letter; `patient` is the X25519 key (32 bytes) of whose link it is. Raises Refused `guest.bad_text`."""
    if max(map(len, (own.passcode, own.label, shared.label, shared.name))) > TEXT_CHARS_MAX:
        raise Refused("guest.bad_text", f"the limit is {TEXT_CHARS_MAX} characters")
    answer = answer_of(own.secret, own.passcode)
    key = _KEY.digest(own.secret, answer)
    guest = boxes.encrypt(key, boxes.SINGLE_USE, codec.encode(shared), b"")
    owner = boxes.seal_to(patient, codec.encode(own))
    return check_of(answer) + codec.encode(GuestLetter(VERSION, owner, guest))


def open_own(letter: bytes, key: BoxKey) -> Own:
    """The patient's half. Raises Refused `codec.*`, `sealing.wrong_key`."""
    return codec.decode(boxes.open_sealed(key, _halves(letter).owner), Own, LETTER_BYTES_MAX)


def open_shared(letter: bytes, secret: bytes, answer: bytes) -> Shared:
    """The guest's half. Raises Refused `codec.*`, `sealing.damaged`."""
    key = _KEY.digest(secret, answer)
    raw = boxes.decrypt(key, boxes.SINGLE_USE, _halves(letter).guest, b"")
    return codec.decode(raw, Shared, LETTER_BYTES_MAX)


def _halves(letter: bytes) -> GuestLetter:
    found = codec.decode(letter[CHECK_BYTES:], GuestLetter, LETTER_BYTES_MAX)
    if found.version != VERSION:
        raise Refused("codec.newer_version", f"a guest's letter of version {found.version}")
    return found
