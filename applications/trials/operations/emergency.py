"""An emergency desk: it opens the blind of one participant at once, without a node or a block, and enters it
afterwards.

    await stock(session, trial, folder)                      # every night, say
    arm = open_now(folder, wallet, participant, "overdose: the antidote depends on the arm", now_ms)
    await client.unblind(session, folder)                    # when there is time

The folder has sealed letters, which the desk's wallet alone opens. Each opening stands in its log before the arm is
told.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from consilium.appkit import SECRET_MODE, read_bounded, write_atomically
from consilium.applications.trials.contract.participants import ASSIGNMENT
from consilium.applications.trials.contract.randomisation import HOUR_MS
from consilium.applications.trials.contract.trial import UNKNOWN, Trial
from consilium.applications.trials.errors import NO_REASON
from consilium.applications.trials.model.private_data import REASON_CHARS_MAX, ArmText, ReasonText, seal
from consilium.applications.trials.operations import queries, unblinded
from consilium.client import RpcClient, Session, Wallet, private_data
from consilium.ledger.api import codec

LOG: Final = "openings.jsonl"
LOG_BYTES_MAX: Final = 64 * 1024 * 1024
COPY_BYTES_MAX: Final = 2 * private_data.LETTER_BYTES_MAX


class Copy(codec.Wire, frozen=True):
    """What is needed to open one participant's blind, with the committee's key, for whom the reason is sealed."""

    trial: Trial
    root: codec.Bytes32
    committee_key: codec.Bytes32
    sealed: bytes


class Opening(msgspec.Struct, frozen=True):
    """A line of the log."""

    participant: bytes
    hour_ms: int
    sealed: bytes


async def stock(session: Session, trial: bytes, folder: Path, clients: Sequence[RpcClient] = ()) -> int:
    """Copy what the desk needs of everybody who was randomised since the last time. Returns how many are new. Raises
    Refused `letters.*`."""
    known = await queries.look(session, trial)
    committee = await session.identity_of(known.trial.committee)
    await asyncio.to_thread(folder.mkdir, parents=True, exist_ok=True)
    count = 0
    for who, one in (await queries.people(session, trial)).items():
        path = folder / f"{who.hex()}.arm"
        if one.sealed is None or await asyncio.to_thread(path.exists):
            continue
        sealed = await private_data.fetch(session, clients, ASSIGNMENT, who, digest=one.sealed)
        copy = Copy(known.trial, known.course.root or b"", committee.encryption_key, sealed)
        await asyncio.to_thread(write_atomically, path, codec.encode(copy), SECRET_MODE)
        count += 1
    return count


def open_now(folder: Path, wallet: Wallet, participant: bytes, reason: str, now_ms: int) -> ArmText:
    """What a participant got, here and now. Raises Refused `trials.no_reason`, `trials.unknown` for somebody of whom
    the folder has nothing, `trials.unreadable`."""
    if not reason.strip():
        raise NO_REASON("say in a few words what the emergency is")
    path = folder / f"{participant.hex()}.arm"
    if not path.is_file():
        raise UNKNOWN(
            f"{folder} has nothing of {participant.hex()}: `consilium trials stock` copies who is new"
        )
    copy = codec.decode(read_bounded(path, COPY_BYTES_MAX), Copy, COPY_BYTES_MAX)
    found = unblinded.read_arm(wallet, copy.sealed, participant, copy.trial, copy.root)
    # In an emergency a reason that is too long is cut, not refused.
    said = reason.strip()[:REASON_CHARS_MAX].encode(errors="replace").decode()
    sealed = seal([copy.committee_key, wallet.encryption_public], ReasonText(said))
    opening = Opening(participant, now_ms // HOUR_MS * HOUR_MS, sealed)
    descriptor = os.open(folder / LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, SECRET_MODE)
    with os.fdopen(descriptor, "ab") as log:
        log.write(b"\n" + msgspec.json.encode(opening) + b"\n")  # after what a crash left of the last one
        log.flush()
        os.fsync(log.fileno())
    return found


def openings(folder: Path) -> list[Opening]:
    """What the log has, each participant once: the first opening counts. An arm whose line a crash broke
    off was not told. Raises Refused `trials.unknown` where there is no such folder."""
    if not folder.is_dir():
        raise UNKNOWN(f"there is no folder {folder}: name the one that `consilium trials open` used")
    path = folder / LOG
    lines = read_bounded(path, LOG_BYTES_MAX).splitlines() if path.is_file() else []
    found: dict[bytes, Opening] = {}
    for line in lines:
        with suppress(msgspec.DecodeError):
            one = msgspec.json.decode(line, type=Opening)
            found.setdefault(one.participant, one)
    return list(found.values())
