"""The FHIR connector's process: connections, ingestion pipeline and signal handling."""

from __future__ import annotations

import asyncio
import signal
import ssl
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Any, Final

import structlog

from consilium.client.operations.consent.preferences import preferences_of
from consilium.client.session import Session
from consilium.config.outbound import outbound_of
from consilium.config.strict import require_safe_gateway
from consilium.database import TRANSIENT
from consilium.database.jobs.status_reports import reporting_job
from consilium.gateway.app.running_jobs import run_beside, running_jobs
from consilium.gateway.app.sidecar import SidecarConfig, SidecarConnections, connect_sidecar
from consilium.gateway.protocols.connector.large_files import LargeFiles
from consilium.gateway.protocols.connector.metrics import serving_metrics
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.wiring import open_connector
from consilium.gateway.protocols.smart.urls import is_safe
from consilium.gateway.shared.core.backlog_metrics import BacklogMetrics
from consilium.gateway.shared.files.wiring import content_store
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime import tracing
from consilium.runtime.jobs import JobRunner
from consilium.runtime.logging.setup import configure_logging, log_uncaught, reopen_log
from consilium.runtime.retry import Retry
from consilium.runtime.signals import Deadline, handle_signals
from consilium.runtime.threads import ComponentExecutor, share_interpreter

REOPEN: Final = Retry(first_s=1.0, max_s=5.0)
_SECRET: Final = Tag("consilium/following/1")
_log: Final = structlog.get_logger("gateway")


class ItemsOpen(Refused):
    """A single run has finished, but some of the server's resources are in the review queue."""

    def __init__(self, change_count: int, open_count: int) -> None:
        super().__init__("review.items_open", f"open items from this server: {open_count}")
        self.changed = change_count
        self.waiting = open_count


def follow(
    sidecar: SidecarConfig, source: Source, *, tls: ssl.SSLContext | None, is_once: bool, is_confirmed: bool
) -> int:
    """Run the connector until SIGTERM or Ctrl-C, and return the number of changes.

    With `is_once`, stop when the server's current data is on the ledger. `is_confirmed` allows mass deletions.

    Raises:
        Refused: `config.unsafe`, `following.*`, `store.locked` or `rpc.*`.
        ItemsOpen: If a single run leaves open items in the review queue.
        KeyboardInterrupt: If a signal interrupts a single run. Records may still be queued.
    """
    config = sidecar.config
    configure_logging(config.log.level, config.log.format)
    log_uncaught()
    require_safe_gateway(config, followed_url=source.url)
    deadline = Deadline()

    async def run() -> int | None:
        loop, connector_task = asyncio.get_running_loop(), asyncio.current_task()
        loop.set_default_executor(ComponentExecutor())

        def end() -> None:
            deadline.begin()
            if connector_task is not None:
                loop.call_soon_threadsafe(connector_task.cancel)

        with handle_signals({signal.SIGINT: end, signal.SIGTERM: end, signal.SIGHUP: reopen_log}):
            try:
                return await _follow(sidecar, source, tls, is_once=is_once, is_confirmed=is_confirmed)
            except asyncio.CancelledError:
                return None

    share_interpreter()
    change_count = asyncio.run(run())
    if change_count is None and is_once:
        raise KeyboardInterrupt
    return change_count or 0


async def _follow(
    sidecar: SidecarConfig, source: Source, tls: ssl.SSLContext | None, *, is_once: bool, is_confirmed: bool
) -> int:
    config = sidecar.config
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(tracing.exporting(config.telemetry.traces_url, "consilium-connector"))
        connection = await stack.enter_async_context(connect_sidecar(sidecar))
        job_runner = JobRunner(connection.jobs)
        job_runner.add(reporting_job(connection.database, job_runner, "connector"))
        jobs_task = await stack.enter_async_context(running_jobs(job_runner))

        async def sync() -> int:
            work = _sync(sidecar, connection, source, tls, is_once=is_once, is_confirmed=is_confirmed)
            return await run_beside(jobs_task, work)

        try:
            return await sync()
        except Refused as refusal:
            if is_once or refusal.code != "database.lock_lost":
                raise
            _log.warning("following.waits", code=refusal.code, detail=refusal.detail)
        # Another connector may have run meanwhile, so read the state again. If it still runs, this one ends.
        return await REOPEN.call(sync, *TRANSIENT)


async def _sync(
    sidecar: SidecarConfig,
    connection: SidecarConnections,
    source: Source,
    tls: ssl.SSLContext | None,
    *,
    is_once: bool,
    is_confirmed: bool,
) -> int:
    """Take the source's lock, and run the connector under it."""
    config, session, database = sidecar.config, connection.institution, connection.database
    contents = content_store(session, database, config.folder)
    large_files = await asyncio.to_thread(LargeFiles, session, database, contents, source.base)
    async with AsyncExitStack() as stack:
        connector = await stack.enter_async_context(
            open_connector(
                source,
                connection.pipeline,
                connection.database,
                _SECRET.digest(sidecar.institution.root),
                OptOutCheck(
                    connection.institution,
                    IntakeJournal(connection.database),
                    config.intake.record_number_systems,
                ),
                tls=tls,
                outbound=outbound_of(config),
                is_once=is_once,
                is_confirmed=is_confirmed,
                audit=connection.trail,
                large_files=large_files,
            )
        )
        if (port := config.follow.metrics_port) and not is_once:
            await stack.enter_async_context(
                serving_metrics(
                    config.follow.metrics_host,
                    port,
                    connector.status.report,
                    BacklogMetrics(connection.database),
                )
            )

        async def run_once() -> int:
            try:
                await connection.pipeline.settle_held()
                change_count = await connector.run_once()
            finally:
                if connection.audit is not None:
                    await connection.audit.flush()
            if open_count := await asyncio.to_thread(connector.open_items):
                raise ItemsOpen(change_count, open_count)
            return change_count

        _log.info("following.begins", url=source.base)
        if not is_safe(source.base):
            _log.warning(
                "following.plain_http",
                url=source.base,
                reason="records are sent unencrypted and can be read in transit",
            )
        return await (run_once() if is_once else connector.run()) or 0


class OptOutCheck:
    """Checks whether a patient has opted out on the ledger, matching by medical record number."""

    def __init__(self, session: Session, journal: IntakeJournal, systems: list[str]) -> None:
        self._session = session
        self._journal = journal
        self._systems = systems

    async def __call__(self, patient: Mapping[str, Any]) -> bool:
        """Return whether the patient has opted out. Raises Refused `rpc.*`, `database.*`."""
        for identity in await asyncio.to_thread(self._accounts, patient):
            if (await preferences_of(self._session, identity)).opt_out:
                return True
        return False

    def _accounts(self, patient: Mapping[str, Any]) -> list[bytes]:
        keys = record_number_keys(patient.get("identifier"), self._systems)
        account_ids = (
            known_patient.identity for key in keys for known_patient in self._journal.known_by(key)
        )
        return list(dict.fromkeys(filter(None, account_ids)))
