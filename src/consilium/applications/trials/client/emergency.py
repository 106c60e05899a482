"""Emergency unblinding of one participant, which works offline and is recorded on the ledger afterwards.

    await stock(session, trial, folder)    # regularly, for example every night
    arm = open_now(folder, wallet, participant, "overdose: the antidote depends on the arm", now_ms)
    await client.unblind(session, folder)  # after the emergency

The folder holds allocations that only the emergency service's wallet can decrypt. Each unblinding is logged before
the arm is returned.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from consilium.appkit import SECRET_MODE, is_dir, is_file, read_bounded, write_atomically
from consilium.applications.trials.client import queries, unblinded
from consilium.applications.trials.contract.participants import ASSIGNMENT
from consilium.applications.trials.contract.randomisation import HOUR_MS
from consilium.applications.trials.contract.trial import UNKNOWN, Trial
from consilium.applications.trials.errors import NO_REASON
from consilium.applications.trials.model.private_data import REASON_CHARS_MAX, ArmText, ReasonText, seal
from consilium.client import RpcClient, Session, Wallet, private_data
from consilium.ledger.api import codec

LOG: Final = "openings.jsonl"
LOG_BYTES_MAX: Final = 64 * 1024 * 1024
COPY_BYTES_MAX: Final = 2 * private_data.LETTER_BYTES_MAX


class Copy(codec.Wire, frozen=True):
    """An offline copy of one encrypted allocation, with the ethics committee's key for encrypting the reason."""

    trial: Trial
    root: codec.Bytes32
    committee_key: codec.Bytes32
    sealed: bytes


class Opening(msgspec.Struct, frozen=True):
    """One unblinding in the local log."""

    participant: bytes
    hour_ms: int
    sealed: bytes


async def stock(session: Session, trial_id: bytes, folder: Path, clients: Sequence[RpcClient] = ()) -> int:
    """Copy all new allocations to the emergency folder and return their number. Raises `letters.*` errors."""
    overview = await queries.look(session, trial_id)
    committee = await session.identity_of(overview.trial.committee)
    await asyncio.to_thread(folder.mkdir, parents=True, exist_ok=True)
    copied_count = 0
    for participant_id, participant in (await queries.people(session, trial_id)).items():
        path = folder / f"{participant_id.hex()}.arm"
        if participant.sealed is None or await asyncio.to_thread(path.exists):
            continue
        ciphertext = await private_data.fetch(
            session, clients, ASSIGNMENT, participant_id, digest=participant.sealed
        )
        offline_copy = Copy(overview.trial, overview.course.root or b"", committee.encryption_key, ciphertext)
        await asyncio.to_thread(write_atomically, path, codec.encode(offline_copy), SECRET_MODE)
        copied_count += 1
    return copied_count


def open_now(folder: Path, wallet: Wallet, participant_id: bytes, reason: str, now_ms: int) -> ArmText:
    """Log an unblinding and return the participant's allocation, without using the network.

    Raises:
        Refused: `trials.no_reason`, `trials.unknown` if the folder lacks the participant, or `trials.unreadable`.
    """
    if not reason.strip():
        raise NO_REASON("say in a few words what the emergency is")
    path = folder / f"{participant_id.hex()}.arm"
    if not is_file(path):
        raise UNKNOWN(
            f"{folder} has no allocation for {participant_id.hex()}: `consilium trials stock` copies new ones"
        )
    offline_copy = codec.decode(read_bounded(path, COPY_BYTES_MAX), Copy, COPY_BYTES_MAX)
    allocation = unblinded.read_arm(
        wallet, offline_copy.sealed, participant_id, offline_copy.trial, offline_copy.root
    )
    # In an emergency, a reason that is too long is truncated instead of rejected.
    reason_text = reason.strip()[:REASON_CHARS_MAX].encode(errors="replace").decode()
    ciphertext = seal([offline_copy.committee_key, wallet.encryption_public], ReasonText(reason_text))
    unblinding = Opening(participant_id, now_ms // HOUR_MS * HOUR_MS, ciphertext)
    descriptor = os.open(folder / LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, SECRET_MODE)
    with os.fdopen(descriptor, "ab") as log:
        # start a new line in case a crash left a partial one
        log.write(b"\n" + msgspec.json.encode(unblinding) + b"\n")
        log.flush()
        os.fsync(log.fileno())
    return allocation


def openings(folder: Path) -> list[Opening]:
    """Return each participant's first logged unblinding. Raises `trials.unknown` if the folder does not exist.

    A line truncated by a crash is skipped, because its arm was never disclosed.
    """
    if not is_dir(folder):
        raise UNKNOWN(f"there is no folder {folder}: name the one that `consilium trials open` used")
    path = folder / LOG
    lines = read_bounded(path, LOG_BYTES_MAX).splitlines() if is_file(path) else []
    unblindings_by_participant: dict[bytes, Opening] = {}
    for line in lines:
        with suppress(msgspec.DecodeError):
            unblinding = msgspec.json.decode(line, type=Opening)
            unblindings_by_participant.setdefault(unblinding.participant, unblinding)
    return list(unblindings_by_participant.values())
