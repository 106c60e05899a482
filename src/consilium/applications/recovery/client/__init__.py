"""The recovery SDK: guardians or institutions give a patient a new key, unless a valid key vetoes it in time.

Each operation is certified before it returns, so the next read sees it.
"""

from __future__ import annotations

from consilium.applications.recovery import contract
from consilium.applications.recovery.client import category_backup
from consilium.applications.recovery.contract import version_2
from consilium.client import (
    CertifiedState,
    Committed,
    Session,
    Wallet,
    class_map_from,
    new_key_proof,
    recommit_classes,
)


async def offer(session: Session, patient: bytes, fresh: Wallet) -> contract.ProposeRecovery:
    """Build the proposal that the patient gives to a guardian: the new wallet's signed public keys, and no secrets.

    Args:
        patient: The patient's id.
        fresh: The patient's new wallet.

    Returns:
        The proposal, for `propose`.

    Raises:
        Refused: `identity.unknown`.
    """
    proof = await new_key_proof(session, patient, fresh)
    return contract.ProposeRecovery(patient, fresh.signing.public, fresh.encryption_public, proof)


async def propose(session: Session, offered: contract.ProposeRecovery) -> Committed:
    """Propose the patient's new key, as a guardian or an institution. This counts as the sender's approval.

    Args:
        offered: The result of `offer`.

    Returns:
        The committed transaction.

    Raises:
        Refused: `recovery.not_a_guardian`, `recovery.pending`.
    """
    return await session.act("recovery.propose", offered, certified=True)


async def approve(session: Session, patient: bytes, key: bytes) -> Committed:
    """Approve a proposed key, as another guardian or institution.

    An institution must first check the patient's identity.

    Args:
        patient: The patient's id.
        key: The proposed public signing key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `recovery.not_a_guardian`, `recovery.unknown`, `recovery.approved_already`, and as `Session.submit`.
    """
    return await session.act("recovery.approve", contract.ApproveRecovery(patient, key), certified=True)


async def veto(session: Session, key: bytes) -> Committed:
    """Veto the recovery that proposes `key`, as the patient, with any key that is still valid.

    Args:
        key: The proposed public signing key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `recovery.unknown`, and as `Session.submit`.
    """
    return await session.act("recovery.veto", contract.VetoRecovery(key), certified=True)


async def complete(session: Session, patient: bytes, key: bytes) -> Committed:
    """Replace the patient's keys with the approved `key`, as a guardian or an institution, after the waiting period.

    Args:
        patient: The patient's id.
        key: The proposed public signing key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `recovery.not_ready`, `recovery.too_few_approvals`, `recovery.unknown`.
    """
    return await session.act("recovery.complete", contract.CompleteRecovery(patient, key), certified=True)


async def cancel(session: Session, patient: bytes, key: bytes) -> Committed:
    """Withdraw the session's own proposal. This needs version 2 of the contract.

    Args:
        patient: The patient's id.
        key: The proposed public signing key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `recovery.unknown`, `recovery.not_the_proposer`.
    """
    return await session.act("recovery.cancel", version_2.CancelRecovery(patient, key), certified=True)


async def back_up(session: Session) -> list[bytes]:
    """Back up the categories of the patient's compartments at their custodians, for use after a recovery.

    Returns:
        The custodians' ids.

    Raises:
        Refused: `records.class_map_wrong` if the wallet does not know the categories, `recovery.backup_incomplete`.
    """
    return await category_backup.store(session, await category_backup.categories_of(session))


async def recommit(session: Session, former: Wallet | None = None) -> Committed:
    """Replace the on-chain commitments to the compartments' sensitivity categories, so that the session's new wallet
    can tell which compartment has which category. This needs version 2 of the contract.

    Args:
        former: A wallet that knows the categories, even with revoked keys. By default, they come from the backup.

    Returns:
        The committed transaction.

    Raises:
        Refused: `records.class_map_wrong` if `former` does not know the categories, `recovery.no_backup`.
    """
    class_map = (
        await category_backup.fetch(session)
        if former is None
        else await class_map_from(session, former.speaking_for(session.identity))
    )
    commitments = recommit_classes(session.chain_id, session.wallet.speaking_for(session.identity), class_map)
    return await session.act("recovery.recommit", version_2.Recommit(commitments), certified=True)


async def proposals(session: Session, patient: bytes) -> list[contract.Recovery]:
    """Return a patient's recovery proposals that have not expired, oldest first.

    Args:
        patient: The patient's id.

    Returns:
        The proposals' state entries.
    """
    tip_ms = await session.tip_ms()
    return await CertifiedState(session.rpc).judge(
        lambda state: contract.open_proposals(state, patient, tip_ms)
    )
