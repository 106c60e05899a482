"""Start the MLLP listener in the endpoint's process, and log patient merge assertions."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import structlog

from consilium.client.session import Session
from consilium.config.loader import Config
from consilium.database import Database
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.listener import Listener
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.gateway.protocols.mllp.settings import networks
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.merge_assertions import (
    ASSERTION_DESCRIPTIONS,
    build_command,
    describe_action,
    find_accounts,
)
from consilium.ingest.queue.api import IngestionQueue
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.reader import MergeAssertion
from consilium.runtime.jobs import BackgroundJob, Service
from consilium.runtime.net.certificate import Certificate

_log = structlog.get_logger("gateway")


@asynccontextmanager
async def running_mllp_listener(
    config: Config,
    database: Database,
    institution: Session,
    ingestion_queue: IngestionQueue,
    audit: AuditTrail | None = None,
    add_job: Callable[[BackgroundJob], object] = lambda job: None,
) -> AsyncIterator[Listener]:
    """Run the MLLP listener for the duration of the context. `add_job` receives the job that reloads its certificate.

    Raises:
        Refused: `config.invalid_value` or `database.*`.
        OSError: If the port is in use.
    """
    section = config.gateway
    certificate = _certificate(config)
    active_records = await asyncio.to_thread(ActiveRecordStore, database)
    handler = await asyncio.to_thread(
        MessageHandler,
        ingestion_queue,
        RecordIds(institution.wallet.root),
        active_records,
        lambda: institution.clock_ms,
        lambda assertion: _log_merge_assertion(config, IntakeJournal(database), assertion),
        SenderProfiles.of(config),
        audit,
    )

    def tls() -> ssl.SSLContext | None:
        return None if certificate is None else certificate.context

    senders = networks(section.mllp_senders)
    listener = Listener(section.mllp_host, section.mllp_port, senders, tls, handler.answer)
    if certificate is not None:
        add_job(Service("mllp.certificate", certificate.watch))
    _log.info("mllp.listening", host=section.mllp_host, port=listener.port, tls=certificate is not None)
    try:
        yield listener
    finally:
        await listener.close()


def _certificate(config: Config) -> Certificate | None:
    """Return the endpoint's certificate, requiring client certificates if `mllp_clients` is set."""
    section = config.gateway
    if not section.tls_certificate:
        return None
    client_ca_path = str(config.folder / section.mllp_clients) if section.mllp_clients else ""
    return Certificate(
        str(config.folder / section.tls_certificate),
        str(config.folder / section.tls_key),
        "gateway",
        client_ca_path,
    )


def _log_merge_assertion(config: Config, journal: IntakeJournal, assertion: MergeAssertion) -> None:
    """Log a merge or link assertion, with the command that the operator can run after verifying it."""
    accounts_per_side = [
        find_accounts(journal, numbers, config.intake.record_number_systems)
        for numbers in (assertion.patient, assertion.other)
    ]
    command_line = build_command(
        assertion, accounts_per_side, str(config.folder), config.folder / config.intake.patients_folder
    )
    _log.warning(
        "mllp.two_patients",
        says=ASSERTION_DESCRIPTIONS[assertion.says],
        remedy=describe_action(assertion, accounts_per_side, command_line),
    )
