"""The unblinded statistician's use of the allocation list, and verification of single allocations or the whole list.

The statistician stores nothing. The list is derived from the two seeds, which the nodes hold encrypted until they
are revealed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256

from consilium.applications.trials.client import queries
from consilium.applications.trials.contract.data import NOT_READY
from consilium.applications.trials.contract.participants import ASSIGNMENT, Participant
from consilium.applications.trials.contract.randomisation import SEED_LETTER, SEEDS
from consilium.applications.trials.contract.trial import Trial, drawing_of
from consilium.applications.trials.errors import OTHER_LIST
from consilium.applications.trials.model import allocation_list
from consilium.applications.trials.model.allocation_list import ArmList
from consilium.applications.trials.model.private_data import ArmsText, ArmText, SeedText, unseal
from consilium.client import RpcClient, Session, Wallet, private_data, reading_private_data as reading
from consilium.ledger.api import Tag

_SEED = Tag("consilium/trials/own-seed/1")


@dataclass(frozen=True, slots=True)
class VerifiedRandomisation:
    """A verified randomisation: each participant's arm, and their stratum and position in the list."""

    root: bytes
    arms: dict[bytes, int]
    places: dict[bytes, tuple[int, int]]


def own_seed(wallet: Wallet, trial_id: bytes) -> bytes:
    """Derive an institution's 32-byte seed for a trial from its wallet, so that it need not be stored."""
    return _SEED.digest(wallet.newest_seed, trial_id)


async def committed_seed(session: Session, trial_id: bytes) -> bytes:
    """Return the seed to which the institution has committed, even if it has replaced its keys since."""
    ledger_seed = await session.state(SEEDS, trial_id, session.identity)
    seeds = [own_seed(wallet, trial_id) for wallet in session.wallet.each_generation]
    return next(
        (seed for seed in seeds if ledger_seed and sha256(seed).digest() == ledger_seed.commitment), seeds[0]
    )


async def sealed_seed(
    session: Session, trial_id: bytes, provider_id: bytes, clients: Sequence[RpcClient] = ()
) -> bytes:
    """Fetch, decrypt and verify a provider's seed, as the unblinded statistician.

    Raises:
        Refused: `letters.*`, `trials.unreadable` or `trials.other_list`.
    """
    ciphertext = await private_data.fetch(session, clients, SEED_LETTER, trial_id + provider_id)
    seed = unseal(session.wallet, ciphertext, SeedText).seed
    ledger_seed = await session.state(SEEDS, trial_id, provider_id)
    if ledger_seed is None or sha256(seed).digest() != ledger_seed.commitment:
        with reading():
            raise OTHER_LIST(f"the encrypted seed of {provider_id.hex()} does not match its commitment")
    return seed


async def own_list(session: Session, trial_id: bytes, clients: Sequence[RpcClient] = ()) -> ArmList:
    """Derive the allocation list, as the unblinded statistician. Raises the errors of `sealed_seed`."""
    randomisation_setup = drawing_of((await queries.look(session, trial_id)).trial)
    seeds = [
        await sealed_seed(session, trial_id, provider_id, clients)
        for provider_id in randomisation_setup.seeders
    ]
    return await asyncio.to_thread(allocation_list.make, seeds, randomisation_setup.design)


def allocation_of(arm_list: ArmList, participant_id: bytes, participant: Participant) -> ArmText:
    """Build a randomised participant's allocation with its Merkle proof."""
    stratum, position = participant.stratum or 0, participant.place or 0
    return ArmText(
        participant=participant_id,
        stratum=stratum,
        place=position,
        arm=arm_list.arms[stratum][position],
        salt=arm_list.salt(stratum, position),
        proof=arm_list.proof(stratum, position),
    )


def allocations_so_far(arm_list: ArmList, participants_by_id: dict[bytes, Participant]) -> ArmsText:
    """Return the treatment arms of the allocation list's positions that participants have been given so far, by
    stratum.
    """
    used_counts = [0] * arm_list.design.strata
    for participant in participants_by_id.values():
        if participant.place is not None:
            used_counts[participant.stratum or 0] = max(
                used_counts[participant.stratum or 0], participant.place + 1
            )
    return ArmsText(
        tuple(
            bytes(stratum_arms[:count])
            for stratum_arms, count in zip(arm_list.arms, used_counts, strict=True)
        )
    )


async def arm(session: Session, participant: bytes, clients: Sequence[RpcClient] = ()) -> ArmText:
    """Fetch a participant's allocation as one of its recipients, and verify it against the list's root.

    Raises:
        Refused: `letters.*`, `trials.unreadable` or `trials.other_list`.
    """
    ledger_participant = await queries.participant(session, participant)
    overview = await queries.look(session, ledger_participant.trial)
    ciphertext = await private_data.fetch(session, clients, ASSIGNMENT, participant)
    return read_arm(session.wallet, ciphertext, participant, overview.trial, overview.course.root or b"")


def read_arm(wallet: Wallet, ciphertext: bytes, participant_id: bytes, trial: Trial, root: bytes) -> ArmText:
    """Decrypt an allocation that is already fetched, and verify it against the list's root."""
    allocation = unseal(wallet, ciphertext, ArmText)
    design = drawing_of(trial).design
    proof_arguments = allocation.salt, allocation.stratum, allocation.place, allocation.arm, allocation.proof
    if allocation.participant != participant_id or not allocation_list.verify_allocation(
        root, design, *proof_arguments
    ):
        with reading():
            raise OTHER_LIST(f"the arm of {participant_id.hex()} is not in the committed list")
    return allocation


async def check(session: Session, trial: bytes) -> VerifiedRandomisation:
    """Verify a randomisation by repeating it from the revealed seeds.

    Raises:
        Refused: `trials.other_list` if the committed list does not match, or `trials.not_ready` if a seed is
            missing.
    """
    overview = await queries.look(session, trial)
    commitments = await queries.seeds(session, overview.trial, trial)
    seeds = [commitment.seed for commitment in commitments if commitment.seed is not None]
    if len(seeds) < len(commitments):
        raise NOT_READY(f"{len(commitments) - len(seeds)} of {len(commitments)} seeds are missing")
    arm_list = await asyncio.to_thread(allocation_list.make, seeds, drawing_of(overview.trial).design)
    if arm_list.root != overview.course.root:
        raise OTHER_LIST("the committed allocation list does not match the one derived from the seeds")
    participants_by_id = await queries.people(session, trial)
    positions = {
        participant_id: (participant.stratum or 0, participant.place)
        for participant_id, participant in participants_by_id.items()
        if participant.place is not None
    }
    return VerifiedRandomisation(
        arm_list.root,
        {
            participant_id: arm_list.arms[stratum][position]
            for participant_id, (stratum, position) in positions.items()
        },
        positions,
    )
