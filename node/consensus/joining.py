"""Announce that a validator candidate is ready, once its key is approved and it has caught up.

See docs/reference/contracts.md, "governance.ready".
"""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from consilium.contracts.network import ballot
from consilium.contracts.registry import operation
from consilium.ledger.crypto import SigningKey
from consilium.ledger.transaction import Operation
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.ports import BlockSynchroniser, InstitutionSubmitter
from consilium.node.consensus.restart import Restart

PAUSE_S: Final = 1.0

_log = structlog.get_logger("consilium.joining")


class Joining:
    """A background task that submits `governance.ready` for this node."""

    def __init__(
        self,
        key: SigningKey,
        submitter: InstitutionSubmitter,
        executor: Executor,
        synchroniser: BlockSynchroniser,
        restart: Restart,
    ) -> None:
        self._key = key
        self._submitter = submitter
        self._executor = executor
        self._synchroniser = synchroniser
        self._restart = restart
        self._wake = asyncio.Event()
        self._wake.set()

    def members_changed(self) -> None:
        """Wake the task, because a candidate may have been accepted."""
        self._wake.set()

    async def run(self) -> None:
        """Submit `governance.ready` while this node is a candidate, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            while await asyncio.to_thread(self._is_candidate):
                if self._is_caught_up():
                    ready_operation = await asyncio.to_thread(self._ready_operation)
                    _log.info("joining.ready", code=await self._submitter.submit(ready_operation))
                await asyncio.sleep(PAUSE_S)

    def _is_caught_up(self) -> bool:
        """Return whether the restart check is complete and the node has caught up."""
        best_height = self._synchroniser.best_known
        caught_up = not self._synchroniser.catching_up and best_height <= self._executor.context.height
        return self._restart.verdict is not None and caught_up

    def _is_candidate(self) -> bool:
        tip_ms = self._executor.store.tip.time_ms
        return any(
            candidate.key == self._key.public
            and candidate.institution == self._submitter.institution
            and tip_ms < candidate.expires_ms
            for candidate in ballot.candidates(self._executor.store.state)
        )

    def _ready_operation(self) -> Operation:
        tip = self._executor.store.tip
        digest = ballot.ready_digest(
            chain_id=self._executor.context.chain_id,
            key=self._key.public,
            institution=self._submitter.institution,
            height=tip.height,
            block_hash=tip.block_hash,
        )
        body = ballot.Ready(self._key.public, tip.height, tip.block_hash, self._key.sign(digest))
        return operation("governance.ready", body)
