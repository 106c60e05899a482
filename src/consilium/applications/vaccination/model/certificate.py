"""The certificate file: its fields, and the receipt that proves its institution certified them.

The holder's file has all fields and the certificate's secret, from which the salts and the key for claiming rewards
are derived. `show` makes a copy for others with fewer fields and without the secret.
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
    """A complete or partial certificate.

    `hidden` has the hashes of the undisclosed fields. `proof` is the receipt of the certification, and `stood` is
    an optional receipt of a later state.
    """

    version: codec.Uint
    secret: codec.Bytes32 | None
    shown: Annotated[list[Field], msgspec.Meta(max_length=LEAVES)]
    hidden: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=LEAVES)]
    proof: Proof
    stood: Proof | None

    @property
    def texts(self) -> dict[str, str]:
        """The disclosed fields by name. Fields that were not filled in are empty."""
        return {fields.NAMES[one.place]: one.text for one in self.shown if one.place < len(fields.NAMES)}


def make(secret: bytes, one: Vaccination, proof: bytes) -> Certificate:
    """Build the holder's complete certificate."""
    return Certificate(VERSION, secret, fields.salted(secret, fields.texts_of(one)), [], proof, None)


def signing_key(certificate: Certificate) -> SigningKey:
    """Return the key for claiming a reward. Raises `vaccination.shown_only` if this copy has no secret."""
    if certificate.secret is None:
        raise SHOWN_ONLY("it has no secret")
    return SigningKey(certificate.secret)


def vaccination_of(certificate: Certificate) -> Vaccination:
    """Return the vaccination in a complete certificate. Raises `vaccination.shown_only` if fields are hidden."""
    try:
        return fields.vaccination_of(certificate.texts)
    except KeyError as missing:
        raise SHOWN_ONLY(f"it does not show: {missing.args[0]}") from None
    except (TypeError, ValueError) as error:
        raise NO_CERTIFICATE(str(error)) from None


def show(certificate: Certificate, names: Collection[str]) -> Certificate:
    """Return a copy that discloses only these fields and has no secret. A partial copy can be reduced further.

    Raises:
        Refused: `vaccination.shown_only` if a requested field is already hidden.
    """
    missing = [one for one in names if one not in certificate.texts]
    if missing:
        raise SHOWN_ONLY(f"it does not show: {', '.join(missing)}")
    kept = {fields.NAMES.index(one) for one in names}
    hidden = fields.hidden_hashes(certificate.shown, certificate.hidden, kept)
    if hidden is None:
        raise NOT_PROVED("its fields and hashes are inconsistent")
    shown = [one for one in certificate.shown if one.place in kept]
    return msgspec.structs.replace(certificate, secret=None, shown=shown, hidden=hidden)


def write(certificate: Certificate) -> bytes:
    """Serialise a certificate to its file format."""
    return MAGIC + codec.encode(certificate)


def read(raw: bytes) -> Certificate:
    """Parse a certificate file. Raises `vaccination.no_certificate` or `codec.newer_version`."""
    if raw.startswith(MAGIC_WORDS):
        number = raw[len(MAGIC_WORDS) : len(MAGIC_WORDS) + 4].partition(b"\n")[0]
        codec.require_known("the certificate", int(number) if number.isdigit() else None, VERSION)
    if not raw.startswith(MAGIC):
        raise NO_CERTIFICATE(_instead(raw))
    return decode(raw[len(MAGIC) :])


def decode(body: bytes) -> Certificate:
    """Decode a certificate without the file's magic line, as QR codes carry it."""
    codec.require_known("the certificate", codec.leading_version(body), VERSION)
    try:
        return codec.decode(body, Certificate, FILE_BYTES_MAX)
    except Refused as refusal:
        raise NO_CERTIFICATE(
            f"it is damaged, or a part of it is missing ({refusal.detail or refusal.code})"
        ) from None


def _instead(raw: bytes) -> str:
    """Describe a file that is not a certificate, for an error message."""
    if not raw.strip():
        return "it is empty"
    if raw.startswith(_PHOTOS):
        return "it is a picture: scan the QR code with a phone or a scanner, and give the resulting text"
    try:
        as_utf8(raw).decode()
    except UnicodeDecodeError:
        return "it is in an unknown format"
    return "it is a text, without the code of a certificate"
