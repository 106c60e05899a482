"""Attest this custodian's releases on the ledger, in batches.

The custodian journals each release first (`storage.releases`), and this task drains the journal, also after a
crash. It waits briefly, so that a ward round becomes one transaction and not two hundred, while releases still
appear in the accounting within seconds. A permanently rejected batch is retried item by item, so that one bad item
blocks no others. That item is then logged as an error and dropped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import structlog

from consilium.contracts.access.disclosures import (
    ATTESTATIONS_MAX,
    AttestedRelease,
    AttestReleases,
)
from consilium.contracts.registry import operation
from consilium.ledger.execution import OK
from consilium.node.consensus.ports import OperationSubmitter
from consilium.runtime.periodic import periodically
from consilium.runtime.retry import Retry
from consilium.storage.releases import PendingRelease, ReleaseJournal

GATHER_S: Final = 1.0
"""How long releases are collected into a batch."""
BACKOFF: Final = Retry(first_s=2.0, max_s=60.0)
FORGET_EVERY_S: Final = 300.0
KEPT_MS: Final = 60 * 60 * 1000
"""How long journal rows are kept after their window ends, for inspection."""
HOPELESS: Final = (
    "disclosure.no_decision",
    "disclosure.not_allowed",
    "disclosure.not_the_custodian",
    "disclosure.outside_window",
    "disclosure.too_many",
)
"""The permanent errors. Others, such as a full mempool or a suspension, are retried."""

_log = structlog.get_logger("consilium.releases")


class ReleaseReporter:
    """A background task that attests journalled releases. Call `look` from the event loop."""

    def __init__(
        self,
        journal: ReleaseJournal,
        submitter: OperationSubmitter,
        clock_ms: Callable[[], int],
        *,
        told: Callable[[str, int], None] = lambda outcome, count: None,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        self._journal = journal
        self._submitter = submitter
        self._clock_ms = clock_ms
        self._told = told
        self._sleep = sleep
        self._wake = asyncio.Event()
        if journal.waiting:
            self._wake.set()

    def look(self) -> None:
        """Wake the task after a release."""
        self._wake.set()

    async def run(self) -> None:
        """Attest pending releases and prune old journal rows, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._tell_all(), name="release attestation")
            group.create_task(self._forget(), name="release journal pruning")

    async def _tell_all(self) -> None:
        failures = 0
        while True:
            await self._wake.wait()
            self._wake.clear()
            await self._sleep(GATHER_S)
            while self._journal.waiting:
                failures = 0 if await self.tell() else failures + 1
                if failures:
                    await self._sleep(BACKOFF.delay_s(failures))

    async def tell(self) -> bool:
        """Attest the oldest pending releases in one transaction. Return False after a temporary failure."""
        batch = await asyncio.to_thread(self._journal.untold, ATTESTATIONS_MAX)
        if not batch:
            return True
        code = await self._say(batch)
        if code not in HOPELESS:
            return code == OK
        heard = True
        for one in batch:
            single = code if len(batch) == 1 else await self._say([one])
            if single in HOPELESS:
                _log.error(
                    "release.untellable",
                    code=single,
                    transaction=one.key.transaction.hex(),
                    operation=one.key.operation,
                    verdict=one.key.verdict,
                )
                await asyncio.to_thread(self._journal.told, [one])
            heard = heard and (single == OK or single in HOPELESS)
        return heard

    async def _say(self, batch: Sequence[PendingRelease]) -> str:
        releases = [
            AttestedRelease(
                transaction=one.key.transaction,
                operation=one.key.operation,
                verdict=one.key.verdict,
                epoch=one.epoch,
                records=one.records,
                released_ms=one.released_ms,
            )
            for one in batch
        ]
        code = await self._submitter.submit(operation("disclosure.attest", AttestReleases(releases)))
        if code == OK:
            await asyncio.to_thread(self._journal.told, batch)
        else:
            _log.warning("releases.not_told", code=code, releases=len(batch))
        self._told(code, len(batch))
        return code

    async def _forget(self) -> None:
        await periodically(
            FORGET_EVERY_S, lambda: asyncio.to_thread(self._journal.forget, self._clock_ms() - KEPT_MS)
        )
