"""The file of a certificate: what it says, and the receipt that its institution certified it.

The holder's own file has all fields and the certificate's secret. From that follow its signing key, with which the
holder earns something, and the salts. What the holder shows to others is the same kind of file with fewer fields, and
never with the secret: `show`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, Final

import msgspec

from consilium.applications.vaccination.errors import NO_CERTIFICATE, NOT_PROVED, SHOWN_ONLY
from consilium.applications.vaccination.model import fields
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.applications.vaccination.model.fields import LEAVES, Field
from consilium.formats import as_utf8
from consilium.ledger.api import Refused, SigningKey, codec

VERSION: Final = 1
RECEIPT_BYTES_MAX: Final = 1024 * 1024
FILE_BYTES_MAX: Final = 3 * 1024 * 1024
MAGIC_WORDS: Final = b"consilium vaccination certificate "
MAGIC: Final = MAGIC_WORDS + b"1\n"

_PHOTOS: Final = (b"\x89PNG", b"\xff\xd8\xff", b"GIF8", b"RIFF", b"%PDF")

Proof = Annotated[bytes, msgspec.Meta(max_length=RECEIPT_BYTES_MAX)]


class Certificate(codec.Wire, frozen=True):
    """See the module. `hidden` are hashes that stand for the other fields. `proof` is the receipt of the certification,
    and `stood` one of a later state, where somebody asked for it."""

    version: codec.Uint
    secret: codec.Bytes32 | None
    shown: Annotated[list[Field], msgspec.Meta(max_length=LEAVES)]
    hidden: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=LEAVES)]
    proof: Proof
    stood: Proof | None

    @property
    def texts(self) -> dict[str, str]:
        """What it says, by the names of the fields; those that nobody filled in are empty."""
        return {fields.NAMES[one.place]: one.text for one in self.shown if one.place < len(fields.NAMES)}


def make(secret: bytes, one: Vaccination, proof: bytes) -> Certificate:
    """The holder's own file."""
    return Certificate(VERSION, secret, fields.salted(secret, fields.texts_of(one)), [], proof, None)


def signing_key(certificate: Certificate) -> SigningKey:
    """With which its holder earns something by the vaccination. Raises Refused `vaccination.shown_only`."""
    if certificate.secret is None:
        raise SHOWN_ONLY("it has no secret")
    return SigningKey(certificate.secret)


def vaccination_of(certificate: Certificate) -> Vaccination:
    """All that it says. Raises Refused `vaccination.shown_only`."""
    try:
        return fields.vaccination_of(certificate.texts)
    except KeyError as missing:
        raise SHOWN_ONLY(f"it does not show: {missing.args[0]}") from None
    except (TypeError, ValueError) as error:
        raise NO_CERTIFICATE(str(error)) from None


def show(certificate: Certificate, names: Collection[str]) -> Certificate:
    """With these fields alone, and without the secret. Whoever was shown some can show fewer on. Raises Refused
    `vaccination.shown_only` where it does not have them."""
    missing = [one for one in names if one not in certificate.texts]
    if missing:
        raise SHOWN_ONLY(f"it does not show: {', '.join(missing)}")
    kept = {fields.NAMES.index(one) for one in names}
    hidden = fields.hidden_beside(certificate.shown, certificate.hidden, kept)
    if hidden is None:
        raise NOT_PROVED("its fields do not belong together")
    shown = [one for one in certificate.shown if one.place in kept]
    return msgspec.structs.replace(certificate, secret=None, shown=shown, hidden=hidden)


def write(certificate: Certificate) -> bytes:
    """The file's bytes."""
    return MAGIC + codec.encode(certificate)


def read(raw: bytes) -> Certificate:
    """A certificate from its file. Raises Refused `vaccination.no_certificate`, `codec.newer_version`."""
    if raw.startswith(MAGIC_WORDS):
        number = raw[len(MAGIC_WORDS) : len(MAGIC_WORDS) + 4].partition(b"\n")[0]
        codec.require_known("the certificate", int(number) if number.isdigit() else None, VERSION)
    if not raw.startswith(MAGIC):
        raise NO_CERTIFICATE(_instead(raw))
    return decode(raw[len(MAGIC) :])


def decode(body: bytes) -> Certificate:
    """The same without the words at its beginning, as pictures have it."""
    codec.require_known("the certificate", codec.leading_version(body), VERSION)
    try:
        return codec.decode(body, Certificate, FILE_BYTES_MAX)
    except Refused as refusal:
        raise NO_CERTIFICATE(
            f"it is damaged, or a part of it is missing ({refusal.detail or refusal.code})"
        ) from None


def _instead(raw: bytes) -> str:
    """What a file is that is no certificate."""
    if not raw.strip():
        return "it is empty"
    if raw.startswith(_PHOTOS):
        return "it is a picture: scan the QR code with a phone or a scanner, and give the text that it says"
    try:
        as_utf8(raw).decode()
    except UnicodeDecodeError:
        return "it is something else"
    return "it is a text, without the code of a certificate"
