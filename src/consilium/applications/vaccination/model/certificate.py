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

_IMAGE_SIGNATURES: Final = (b"\x89PNG", b"\xff\xd8\xff", b"GIF8", b"RIFF", b"%PDF")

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
        return {
            fields.NAMES[field.place]: field.text for field in self.shown if field.place < len(fields.NAMES)
        }


def make(secret: bytes, vaccination: Vaccination, proof: bytes) -> Certificate:
    """Build the holder's complete certificate."""
    return Certificate(
        VERSION, secret, fields.salted_leaves(secret, fields.texts_of(vaccination)), [], proof, None
    )


def signing_key(certificate: Certificate) -> SigningKey:
    """Return the key for claiming a reward. Raises `vaccination.shown_only` if this copy has no secret."""
    if certificate.secret is None:
        raise SHOWN_ONLY("it has no secret")
    return SigningKey(certificate.secret)


def vaccination_of(certificate: Certificate) -> Vaccination:
    """Return the vaccination in a complete certificate. Raises `vaccination.shown_only` if fields are hidden."""
    try:
        return fields.vaccination_of(certificate.texts)
    except KeyError as key_error:
        raise SHOWN_ONLY(f"it does not show: {key_error.args[0]}") from None
    except (TypeError, ValueError) as error:
        raise NO_CERTIFICATE(str(error)) from None


def show(certificate: Certificate, names: Collection[str]) -> Certificate:
    """Return a copy that discloses only these fields and has no secret. A partial copy can be reduced further.

    Raises:
        Refused: `vaccination.shown_only` if a requested field is already hidden.
    """
    missing_names = [name for name in names if name not in certificate.texts]
    if missing_names:
        raise SHOWN_ONLY(f"it does not show: {', '.join(missing_names)}")
    disclosed_indexes = {fields.NAMES.index(name) for name in names}
    hidden_hashes = fields.hidden_hashes(certificate.shown, certificate.hidden, disclosed_indexes)
    if hidden_hashes is None:
        raise NOT_PROVED("its fields and hashes are inconsistent")
    disclosed_fields = [field for field in certificate.shown if field.place in disclosed_indexes]
    return msgspec.structs.replace(certificate, secret=None, shown=disclosed_fields, hidden=hidden_hashes)


def write(certificate: Certificate) -> bytes:
    """Serialise a certificate to its file format."""
    return MAGIC + codec.encode(certificate)


def read(raw: bytes) -> Certificate:
    """Parse a certificate file. Raises `vaccination.no_certificate` or `codec.newer_version`."""
    if raw.startswith(MAGIC_WORDS):
        version_digits = raw[len(MAGIC_WORDS) : len(MAGIC_WORDS) + 4].partition(b"\n")[0]
        codec.require_known(
            "the certificate", int(version_digits) if version_digits.isdigit() else None, VERSION
        )
    if not raw.startswith(MAGIC):
        raise NO_CERTIFICATE(_describe_other_file(raw))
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


def _describe_other_file(raw: bytes) -> str:
    """Describe a file that is not a certificate, for use in an error message."""
    if not raw.strip():
        return "it is empty"
    if raw.startswith(_IMAGE_SIGNATURES):
        return "it is a picture: scan the QR code with a phone or a scanner, and give the resulting text"
    try:
        as_utf8(raw).decode()
    except UnicodeDecodeError:
        return "it is in an unknown format"
    return "it is text that does not contain a certificate's QR code"
