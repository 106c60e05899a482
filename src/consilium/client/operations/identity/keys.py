"""Replace an institution's encryption keys and its managed patients' keys, and propose the votes about keys.

These functions need protocol version 5. `consilium keys replace` and `consilium keys renew-patients` combine them with
the steps that make them safe to interrupt.
"""

from __future__ import annotations

from collections.abc import Sequence

from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.network import ballot, key_votes, renewal
from consilium.contracts.people import identity, key_history
from consilium.ledger import codec
from consilium.ledger.execution import RESULT_BYTES_MAX


async def replace_encryption_keys(session: Session, renewed: Wallet) -> Committed:
    """Publish new encryption keys for the session's institution.

    Args:
        renewed: The wallet with the new keys. Every process of the institution must already be able to decrypt with
            them.

    Returns:
        The committed transaction.

    Raises:
        Refused: `keys.not_new`, `identity.not_an_institution`, and as `Session.submit`.
    """
    body = renewal.ReplaceKeys(renewed.encryption_public, renewed.point)
    return await session.act("keys.replace", body, certified=True)


async def propose(session: Session, change: ballot.KeyChange) -> tuple[bytes, ballot.VoteCounted]:
    """Propose a change about an institution's keys, which also counts as the proposer's approval.

    Args:
        change: A `RenewKeys`, `ReplaceValidator` or `RestoreKeys`.

    Returns:
        The proposal's id and its vote count.

    Raises:
        Refused: `keys.*`, `governance.*`, `identity.*`, and as `Session.submit`.
    """
    proposal_id = new_id()
    committed = await session.act(
        "keys.propose", renewal.ProposeKeyChange(proposal_id, change), certified=True
    )
    return proposal_id, codec.decode(committed.leaf.results[0], ballot.VoteCounted, RESULT_BYTES_MAX)


def restoration(chain_id: bytes, renewed: Wallet) -> ballot.RestoreKeys:
    """Build an institution's request that a vote replaces all its keys.

    Args:
        chain_id: The network's id.
        renewed: The institution's wallet with its new keys.

    Returns:
        The change, which another member passes to `propose`.
    """
    signing_key, encryption_key, author_public_key = (
        renewed.signing.public,
        renewed.encryption_public,
        renewed.point,
    )
    digest = key_votes.restoration_digest(
        chain_id=chain_id,
        institution=renewed.identity,
        key=signing_key,
        encryption_key=encryption_key,
        author_point=author_public_key,
    )
    return ballot.RestoreKeys(
        renewed.identity, signing_key, encryption_key, author_public_key, renewed.signing.sign(digest)
    )


async def begin_epochs(
    session: Session, institution: bytes, patient: bytes, epochs: Sequence[renewal.NextEpoch]
) -> Committed:
    """Rotate the keys of a patient's compartments whose complete secret `institution` once held, by starting new key
    epochs. The caller must be the institution that a governance vote has appointed to renew those keys.

    Args:
        institution: The institution that held the compartments' secrets.
        patient: The patient's id.
        epochs: The new epochs. The caller stores their key shares first, and delivers them afterwards.

    Returns:
        The committed transaction.

    Raises:
        Refused: `keys.not_authorised`, `keys.not_exposed`, `records.*`, and as `Session.submit`.
    """
    body = renewal.BeginEpochs(institution, patient, list(epochs))
    return await session.act("keys.begin_epochs", body, certified=True)


async def replace_patient(
    session: Session, old: Wallet, new: Wallet, epochs: Sequence[renewal.NextEpoch]
) -> Committed:
    """Replace a managed patient's keys and start new epochs, as their managing organisation or its successor.

    Args:
        old: The patient's wallet with a current key.
        new: The patient's wallet with the new keys, which the caller stores first.
        epochs: The new epochs. The caller delivers their key shares afterwards.

    Returns:
        The committed transaction.

    Raises:
        Refused: `keys.*`, `identity.*`, `records.*`, `erasure.erased`, and as `Session.submit`.
    """
    patient_id, signing_key, encryption_key = old.identity, new.signing.public, new.encryption_public
    digest = renewal.patient_digest(
        chain_id=session.chain_id,
        manager=session.identity,
        patient=patient_id,
        key=signing_key,
        encryption_key=encryption_key,
        epochs=list(epochs),
    )
    signatures = old.signing.sign(digest), new.signing.sign(digest)
    body = renewal.ReplacePatientKeys(
        patient_id, signing_key, encryption_key, list(epochs), old.signing.public, *signatures
    )
    return await session.act("keys.replace_patient", body, certified=True)


async def former_keys(session: Session, who: bytes, known: identity.Identity) -> list[key_history.FormerKeys]:
    """Return the encryption keys that an identity has replaced, oldest first.

    Args:
        who: The identity's id.
        known: Its current entry on the ledger.

    Returns:
        The former keys, each with the time of its replacement.
    """
    return key_history.former_keys(await session.state(key_history.HISTORIES, who), known)
