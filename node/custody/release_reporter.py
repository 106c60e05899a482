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
from consilium.runtime.jobs import BackgroundJob, Periodic, Service
from consilium.runtime.retry import Retry
from consilium.storage.releases import PendingRelease, ReleaseJournal

GATHER_S: Final = 1.0
"""How long releases are collected into a batch."""
AUTOMATED_GATHERINGS_MAX: Final = 8
"""How often that time is repeated while only automated reads wait, such as the inbox's. Each batch adds blocks."""
BACKOFF: Final = Retry(first_s=2.0, max_s=60.0)
FORGET_EVERY_S: Final = 300.0
RETENTION_MS: Final = 60 * 60 * 1000
"""How long journal rows are kept after their window ends, for inspection."""
UNATTESTABLE_CODES: Final = (
    "disclosure.no_decision",
    "disclosure.not_allowed",
    "disclosure.not_the_custodian",
    "disclosure.outside_window",
    "disclosure.too_many",
)
"""The ledger's verdicts on one release. Any other error, even a suspension, must not make the node drop a release."""

_log = structlog.get_logger("consilium.releases")


class ReleaseReporter:
    """A background task that attests journalled releases. Call `wake` from the event loop."""

    def __init__(
        self,
        journal: ReleaseJournal,
        submitter: OperationSubmitter,
        clock_ms: Callable[[], int],
        *,
        on_attested: Callable[[str, int], None] = lambda outcome, count: None,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        self._journal = journal
        self._submitter = submitter
        self._clock_ms = clock_ms
        self._on_attested = on_attested
        self._sleep = sleep
        self._wake = asyncio.Event()

    def wake(self) -> None:
        """Wake the task after a release."""
        self._wake.set()

    def jobs(self) -> list[BackgroundJob]:
        """Declare the jobs that attest pending releases and prune old journal rows."""

        async def prune() -> None:
            await asyncio.to_thread(self._journal.forget, self._clock_ms() - RETENTION_MS)

        return [
            Service("release reporter", self.run),
            Periodic("release journal pruning", FORGET_EVERY_S, prune, wait_first=False),
        ]

    async def run(self) -> None:
        """Attest pending releases until cancelled."""
        failures = 0
        if self._journal.waiting:  # An earlier run may have failed after it was woken.
            self._wake.set()
        while True:
            await self._wake.wait()
            self._wake.clear()
            await self._sleep(GATHER_S)
            while self._journal.waiting:
                if not failures:
                    await self._gather_automated_reads()
                failures = 0 if await self.attest_batch() else failures + 1
                if failures:
                    await self._sleep(BACKOFF.delay_s(failures))

    async def _gather_automated_reads(self) -> None:
        """Wait for further releases, until a person reads or the batch is full."""
        for _ in range(AUTOMATED_GATHERINGS_MAX - 1):
            if not self._journal.has_only_automated or self._journal.waiting >= ATTESTATIONS_MAX:
                return
            await self._sleep(GATHER_S)

    async def attest_batch(self) -> bool:
        """Attest the oldest pending releases in one transaction. Return False after a temporary failure."""
        batch = await asyncio.to_thread(self._journal.unattested, ATTESTATIONS_MAX)
        if not batch:
            return True
        code = await self._submit_batch(batch)
        if code not in UNATTESTABLE_CODES:
            return code == OK
        all_settled = True
        for release in batch:
            release_code = code if len(batch) == 1 else await self._submit_batch([release])
            if release_code in UNATTESTABLE_CODES:
                _log.error(
                    "release.untellable",
                    code=release_code,
                    transaction=release.key.transaction.hex(),
                    operation=release.key.operation,
                    verdict=release.key.verdict,
                )
                await asyncio.to_thread(self._journal.mark_attested, [release])
            all_settled = all_settled and (release_code == OK or release_code in UNATTESTABLE_CODES)
        return all_settled

    async def _submit_batch(self, batch: Sequence[PendingRelease]) -> str:
        releases = [
            AttestedRelease(
                transaction=release.key.transaction,
                operation=release.key.operation,
                verdict=release.key.verdict,
                epoch=release.epoch,
                records=release.records,
                released_ms=release.released_ms,
            )
            for release in batch
        ]
        code = await self._submitter.submit(operation("disclosure.attest", AttestReleases(releases)))
        if code == OK:
            await asyncio.to_thread(self._journal.mark_attested, batch)
        else:
            _log.warning("releases.not_told", code=code, releases=len(batch))
        self._on_attested(code, len(batch))
        return code
