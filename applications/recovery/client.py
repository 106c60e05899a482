"""Recovery: guardians give a patient who lost every key a new one, after a waiting time in which a live key vetoes.

Each act is certified when it returns, so that whoever looks next sees it.
"""

from __future__ import annotations

from consilium.applications.recovery import contract
from consilium.client import CertifiedState, Committed, Session, Wallet, new_key_proof


async def offer(session: Session, patient: bytes, fresh: Wallet) -> contract.ProposeRecovery:
    """What the patient hands to a guardian: the fresh wallet's public keys, signed for by it. No secret is in it."""
    proof = await new_key_proof(session, patient, fresh)
    return contract.ProposeRecovery(patient, fresh.signing.public, fresh.encryption_public, proof)


async def propose(session: Session, offered: contract.ProposeRecovery) -> Committed:
    """Propose the offered key, as a guardian, who approves it by that."""
    return await session.act("recovery.propose", offered, certified=True)


async def approve(session: Session, patient: bytes, key: bytes) -> Committed:
    """Approve a proposed key, as another guardian."""
    return await session.act("recovery.approve", contract.ApproveRecovery(patient, key), certified=True)


async def veto(session: Session, key: bytes) -> Committed:
    """Stop a recovery, as the patient, with any key that still speaks."""
    return await session.act("recovery.veto", contract.VetoRecovery(key), certified=True)


async def complete(session: Session, patient: bytes, key: bytes) -> Committed:
    """Carry a recovery out, as a guardian, once the waiting time is over."""
    return await session.act("recovery.complete", contract.CompleteRecovery(patient, key), certified=True)


async def proposals(session: Session, patient: bytes) -> list[contract.Recovery]:
    """A patient's open proposals, oldest first: those that have not lapsed."""
    tip_ms = await session.tip_ms()
    return await CertifiedState(session.rpc).judge(
        lambda state: contract.open_proposals(state, patient, tip_ms)
    )
