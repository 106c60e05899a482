"""Remember, outside the data folder, that the chain has started and that it has outgrown a sole validator.

Suppose that a founder's operator puts back a copy of `data` from the time before other members joined. The copy's vote
log looks intact, and its chain names no other validator to query. The milestone shows that the copy is old. It also
prevents a second founding if the folder has lost its genesis file together with its data.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Final

import msgspec

from consilium.consensus.promise import NEW_LOG, Promise
from consilium.ledger.errors import Refused
from consilium.node.consensus.executor import Executor
from consilium.runtime.files import read_bounded, write_atomically
from consilium.runtime.jobs import Periodic

FILE: Final = "milestone.json"
FILE_BYTES_MAX: Final = 1_024
WATCH_EVERY_S: Final = 1.0


class Milestone(msgspec.Struct, frozen=True):
    """A height that the node's chain has reached in a voting generation. `is_shared` means several validators."""

    chain_id: str
    generation: int
    height: int
    is_shared: bool


def predates_milestone(folder: Path, executor: Executor, key: bytes, vote_log: Promise | None) -> bool:
    """Return whether the vote log is older than the milestone, and no peer would be needed to confirm it."""
    context = executor.context
    milestone = _load(folder, context.chain_id)
    if vote_log is None or milestone is None:
        return False
    # A new key's vote log starts in generation 0, even after a recovery.
    generation = max(vote_log.generation, context.generation)
    is_older = (generation, vote_log.height) < (milestone.generation, milestone.height)
    return vote_log == NEW_LOG or (is_older and list(context.validators.keys) == [key])


def milestone_job(folder: Path, executor: Executor) -> Periodic:
    """Declare the job that writes the milestone after the first block, and when a sole validator's peers change."""
    milestone: Milestone | None = None

    async def load() -> None:
        nonlocal milestone
        milestone = await asyncio.to_thread(_load, folder, executor.context.chain_id)

    async def update() -> None:
        nonlocal milestone
        context = executor.context
        reached = Milestone(
            context.chain_id.hex(), context.generation, context.parent.height, context.validators.n > 1
        )
        is_due = milestone is None or (
            reached.is_shared != milestone.is_shared
            and (reached.generation, reached.height) > (milestone.generation, milestone.height)
        )
        if is_due and reached.height > 0:
            # A folder of settings may be read-only. The restart check does not depend on this file.
            with contextlib.suppress(OSError):
                await asyncio.to_thread(write_atomically, folder / FILE, msgspec.json.encode(reached))
            milestone = reached

    return Periodic("chain milestone", WATCH_EVERY_S, update, wait_first=False, prepare=load)


def _load(folder: Path, chain_id: bytes) -> Milestone | None:
    """Return this network's milestone, or None if the file is missing or damaged, so that the node writes a new one."""
    try:
        milestone = msgspec.json.decode(read_bounded(folder / FILE, FILE_BYTES_MAX), type=Milestone)
    except Refused, msgspec.DecodeError, UnicodeDecodeError:
        return None
    return milestone if milestone.chain_id == chain_id.hex() else None
