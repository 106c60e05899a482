"""What other applications do with vaccinations (`appkit.hooks`)."""

from __future__ import annotations

from consilium.applications.vaccination import contract
from consilium.applications.vaccination.model import certificate
from consilium.client import named_file, read_given
from consilium.ledger.api import SigningKey


def earned_by() -> tuple[str, ...]:
    """The facts about a certificate's key."""
    return (contract.GIVEN.name,)


def earning_key(text: str) -> SigningKey | None:
    """The key by which somebody earns something with a vaccination, of their certificate's file; None where the text
    names something else. Raises Refused `vaccination.shown_only` where the file is only what they show to others."""
    path = named_file(text)
    if path is None:
        return None
    with path.open("rb") as file:
        is_certificate = file.read(len(certificate.MAGIC_WORDS)) == certificate.MAGIC_WORDS
    if not is_certificate:
        return None
    return certificate.signing_key(certificate.read(read_given(path, certificate.FILE_BYTES_MAX)))
