"""Long-term archives of claims: the final ledger state, the encrypted documents and their key.

    copy = await keep(session, view, claim)                  # as provider, payer or patient, once it is closed
    receipt = await proof(session, claim)                    # before or after the claim is cleared
    known = checked(copy, receipt, genesis)                  # offline, at any time

Nodes keep the documents for 400 days after a claim's last change. A short settlement record then remains on the
ledger, and proves that a copy is byte-for-byte authentic.
"""

from __future__ import annotations

from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.applications.claims import contract
from consilium.applications.claims.contract import CLAIMS, SETTLED, UNKNOWN, Claim
from consilium.applications.claims.errors import OTHER_COPY
from consilium.applications.claims.model import private_data
from consilium.applications.claims.model.cards import ProviderView
from consilium.applications.claims.model.private_data import AppealText, BillText, SignedReply
from consilium.client import LETTER_BYTES_MAX, Session, letter_digest, private_data as letters
from consilium.contracts.api import LetterKind
from consilium.ledger.api import Genesis, Refused, codec, verify_receipt

COPY_BYTES_MAX: Final = 4 * LETTER_BYTES_MAX


class Copy(codec.Wire, frozen=True):
    """The archive file. It holds the documents as the nodes stored them, and `key` decrypts them."""

    claim: codec.Bytes16
    state: Claim
    key: codec.Bytes32
    text: Annotated[bytes, msgspec.Meta(max_length=LETTER_BYTES_MAX)]
    reply: Annotated[bytes, msgspec.Meta(max_length=LETTER_BYTES_MAX)] | None
    appeal: Annotated[bytes, msgspec.Meta(max_length=LETTER_BYTES_MAX)] | None


class VerifiedArchive(NamedTuple):
    """The verified and decrypted content of an archive, with the claim's final state."""

    state: Claim
    bill: BillText
    reply: SignedReply | None
    appeal: AppealText | None


async def keep(session: Session, view: ProviderView, claim_id: bytes) -> bytes:
    """Return an archive of the claim's current state. Raises Refused `claims.unknown`, `letters.*`."""
    state = await session.state(CLAIMS, claim_id)
    if state is None:
        raise UNKNOWN(claim_id.hex())

    async def fetch_document(kind: LetterKind, digest: bytes | None) -> bytes | None:
        key = view.claim_reading_key(claim_id)
        return (
            None if digest is None else await letters.fetch(session, (), kind, claim_id, key, digest=digest)
        )

    encrypted_claim = await fetch_document(contract.CLAIM_LETTER, state.text)
    encrypted_reply, encrypted_appeal = (
        await fetch_document(contract.REPLY_LETTER, state.reply),
        await fetch_document(contract.APPEAL_LETTER, state.appeal),
    )
    return codec.encode(
        Copy(
            claim_id,
            state,
            view.claim_text_key(claim_id),
            encrypted_claim or b"",
            encrypted_reply,
            encrypted_appeal,
        )
    )


async def proof(session: Session, claim_id: bytes) -> bytes:
    """Return a state receipt for the claim, or for its settlement record if it has been cleared."""
    is_on_ledger = await session.state(CLAIMS, claim_id) is not None
    return await session.rpc.state_receipt((CLAIMS if is_on_ledger else SETTLED).key(claim_id))


def checked(encoded_archive: bytes, receipt: bytes, genesis: Genesis) -> VerifiedArchive:
    """Verify an archive against a receipt, using only the genesis document, and decrypt it.

    Raises Refused `claims.other_copy`, `codec.*`, `receipt.*`.
    """
    archive, proven_entry = (
        codec.decode(encoded_archive, Copy, COPY_BYTES_MAX),
        verify_receipt(receipt, genesis),
    )
    expected_values = {
        CLAIMS.key(archive.claim): codec.encode(archive.state),
        SETTLED.key(archive.claim): codec.encode(
            contract.Settled(archive.state.payer, archive.state.state, contract.settled_digest(archive.state))
        ),
    }
    if proven_entry.key not in expected_values:
        raise OTHER_COPY("the receipt is not for this claim")
    if proven_entry.value != expected_values[proven_entry.key]:
        raise OTHER_COPY("the claim changed after the copy was made, or the copy was changed")
    ciphertexts_with_digests = (
        (archive.text, archive.state.text),
        (archive.reply, archive.state.reply),
        (archive.appeal, archive.state.appeal),
    )
    if any(
        (None if ciphertext is None else letter_digest(ciphertext)) != digest
        for ciphertext, digest in ciphertexts_with_digests
    ):
        raise OTHER_COPY("a document does not match its digest in the claim")
    return VerifiedArchive(
        archive.state,
        _decrypt(archive.key, archive.text[private_data.HINT_BYTES :], BillText),
        None if archive.reply is None else _decrypt(archive.key, archive.reply, SignedReply),
        None if archive.appeal is None else _decrypt(archive.key, archive.appeal, AppealText),
    )


def _decrypt[W: codec.Wire](key: bytes, ciphertext: bytes, document_type: type[W]) -> W:
    try:
        return private_data.unseal(key, ciphertext, document_type)
    except Refused as refusal:
        raise OTHER_COPY(f"the copy's key does not decrypt its documents: {refusal.words}") from None
