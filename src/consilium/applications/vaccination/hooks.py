"""The hooks that let other applications reward vaccinations (`appkit.hooks`)."""

from __future__ import annotations

from consilium.appkit import hooks
from consilium.applications.vaccination import contract
from consilium.applications.vaccination.model import certificate
from consilium.client import named_file, read_given
from consilium.ledger.api import SigningKey


@hooks.EARNED_BY.implement
def earned_by() -> tuple[str, ...]:
    """Return the names of the facts (single-use attestations) that can earn a reward."""
    return (contract.GIVEN.name,)


@hooks.EARNING_KEY.implement
def earning_key(text: str) -> SigningKey | None:
    """Return the key for claiming a reward from a certificate file, or None if `text` does not name one.

    Raises:
        Refused: `vaccination.shown_only` if the file is a partial copy without the secret.
    """
    path = named_file(text)
    if path is None:
        return None
    with path.open("rb") as file:
        is_certificate = file.read(len(certificate.MAGIC_WORDS)) == certificate.MAGIC_WORDS
    if not is_certificate:
        return None
    return certificate.signing_key(certificate.read(read_given(path, certificate.FILE_BYTES_MAX)))


losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "vaccination.certify": (
                "vaccination certificate",
                "The certificate stays valid. Let the source system send the dose again, so that staff can find it.",
            ),
            "vaccination.correct": (
                "corrected certificate",
                "The corrected certificate stays valid. Let the source system send the correction again.",
            ),
        }
    )
)
"""The hook that names what a restore may have lost."""
