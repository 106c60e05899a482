"""Run the gateway's recorder in a child process, and replace that process if it ends or stops responding.

The two processes share the queue in the database, so the pipes carry no records. The child's standard input gets a
`RecorderSetup` and then `RecorderUpdate`s, which contain the keys. It answers with single bytes. Both use the same
lease holder id, so a replacement continues at once. It starts only after its predecessor has ended.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import structlog

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.config.sections.process import LogSection
from consilium.gateway.app.pipeline_connection import NodeAddress
from consilium.ingest.queue.pipeline import IngestionPipeline
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.runtime.clock import monotonic_s
from consilium.runtime.hardening import SECRETS
from consilium.runtime.retry import Retry

PROGRAM: Final = (sys.executable, "-P", "-m", "consilium.gateway.app.recorder_process")
ALIVE, DECIDED, STALLED = b".", b"!", b"?"
"""The bytes that the child process sends: ALIVE is a heartbeat, and DECIDED also means that it has recorded or rejected
a batch. STALLED is the heartbeat of a process whose recent work has failed because of the database.
"""
HEARTBEAT_S: Final = 1.0
SILENCE_TIMEOUT_S: Final = 60.0
"""A process that answers nothing for this long is replaced."""
STOP_TIMEOUT_S: Final = 2.0
"""How long the process may take to end after its input has closed."""
RESTART: Final = Retry(first_s=0.25, max_s=15.0)
STABLE_S: Final = 60.0
"""If a process ends sooner than this, the delay before the next one grows."""
UNHEALTHY_AFTER_S: Final = 30.0
"""The gateway is unhealthy if it has had no recorder for this long."""
STALLED_UNHEALTHY_AFTER_S: Final = 10.0
"""The gateway is unhealthy if its recorder has been unable to use the database for this long."""
READ_BYTES: Final = 4_096

_log: Final = structlog.get_logger("gateway")


@dataclass(frozen=True, slots=True, repr=False)
class RecorderSetup:
    """What the recorder process needs to open the pipeline, apart from the keys."""

    config: Config
    genesis: Genesis
    node: NodeAddress
    custodians: Sequence[NodeAddress]
    holder: bytes


@dataclass(frozen=True, slots=True, repr=False)
class RecorderUpdate:
    """Tells the recorder process to look at the queue.

    Attributes:
        wallet: The institution's encoded wallet, or empty if it has not changed.
        sessions: The encoded session wallets of the practitioners who have written, by their ids.
        log: New log settings. They also make the process reopen the log.
    """

    wallet: bytes = b""
    sessions: dict[bytes, bytes] = field(default_factory=dict)
    log: LogSection | None = None


class RecorderSupervisor:
    """Keeps one recorder process running for a pipeline that only accepts batches."""

    def __init__(self, setup: RecorderSetup, institution: Wallet, pipeline: IngestionPipeline) -> None:
        self._setup = setup
        self._institution = institution
        self._pipeline = pipeline
        self._log_settings: LogSection | None = None
        self._down_since_s: float | None = monotonic_s()
        self._stalled_since_s: float | None = None
        self.restarts = 0

    @property
    def is_running(self) -> bool:
        """Whether a process has opened the pipeline and has not ended."""
        return self._down_since_s is None

    @property
    def problem(self) -> str:
        """Why the gateway is unhealthy, or an empty string."""
        stalled_s = 0.0 if self._stalled_since_s is None else monotonic_s() - self._stalled_since_s
        if self.is_running and stalled_s >= STALLED_UNHEALTHY_AFTER_S:
            return "the recorder process cannot use the database, so accepted writes stay in the queue"
        if self._down_since_s is None or monotonic_s() - self._down_since_s < UNHEALTHY_AFTER_S:
            return ""
        return "the recorder process is not running, so accepted writes stay in the queue"

    def reload(self, settings: LogSection) -> None:
        """Make the process reopen the log and apply its settings."""
        self._log_settings = settings
        self._pipeline.work_available.set()

    async def run(self) -> None:
        """Supervise until cancelled, and then stop the process."""
        failure_count = 0
        try:
            while True:
                began_s = monotonic_s()
                try:
                    reason = f"the recorder ended with status {await self._run_process()}"
                except TimeoutError:
                    reason = f"the recorder did not respond for {SILENCE_TIMEOUT_S:g} s"
                except OSError as error:
                    reason = f"the recorder cannot be started: {error}"
                failure_count = 1 if monotonic_s() - began_s > STABLE_S else failure_count + 1
                self.restarts += 1
                _log.error("receiving.recorder_lost", reason=reason, restarts=self.restarts)
                await asyncio.sleep(RESTART.delay_s(failure_count))
        finally:
            with contextlib.suppress(Refused):  # The leases then expire automatically.
                await asyncio.to_thread(self._pipeline.leases.release_all)

    async def _run_process(self) -> int:
        """Run one process until it ends, and return its exit status."""
        process = await asyncio.create_subprocess_exec(
            *PROGRAM,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            env={name: value for name, value in os.environ.items() if name not in SECRETS},
            process_group=0,  # A terminal's signals go only to the gateway.
        )
        if process.stdin is None or process.stdout is None:
            raise RuntimeError("asyncio did not create the pipes")
        update_task = asyncio.create_task(self._send(process.stdin), name="receiving.updates")
        try:
            await self._listen(process.stdout)
        finally:
            was_running, self._pipeline.leases.is_recording = self.is_running, False
            self._down_since_s = self._down_since_s or monotonic_s()
            update_task.cancel()
            process.stdin.close()
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(STOP_TIMEOUT_S if was_running else 0):
                        await process.wait()
            finally:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                status = await process.wait()
        return status

    async def _listen(self, child_output: asyncio.StreamReader) -> None:
        while True:
            async with asyncio.timeout(SILENCE_TIMEOUT_S):
                status_bytes = await child_output.read(READ_BYTES)
            if not status_bytes:
                return
            self._down_since_s, self._pipeline.leases.is_recording = None, True
            is_stalled = status_bytes.endswith(STALLED)
            self._stalled_since_s = (self._stalled_since_s or monotonic_s()) if is_stalled else None
            if DECIDED in status_bytes:
                self._pipeline.notify_outcome()

    async def _send(self, pipe: asyncio.StreamWriter) -> None:
        """Send updates to the child process. While the pipe is full, pending updates are merged into one."""
        pipeline, sent_wallet = self._pipeline, b""
        with contextlib.suppress(ConnectionError):  # `_listen` notices that the process has ended.
            pipe.write(pickle.dumps(self._setup))
            while True:
                has_work = pipeline.work_available.is_set()
                pipeline.work_available.clear()
                wallet = self._institution.encoded()
                if has_work or wallet != sent_wallet:
                    recent_sessions = pipeline.recorders.take_recent(include_all=not sent_wallet)
                    sessions = {session.identity: session.wallet.encoded() for session in recent_sessions}
                    update = RecorderUpdate(
                        b"" if wallet == sent_wallet else wallet, sessions, self._log_settings
                    )
                    sent_wallet, self._log_settings = wallet, None
                    pipe.write(pickle.dumps(update))
                    await pipe.drain()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(HEARTBEAT_S):
                        await pipeline.work_available.wait()
