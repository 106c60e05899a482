"""Set-up that the FHIR endpoint and the FHIR connector share: node clients, session and ingestion pipeline."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.loader import Config
from consilium.config.outbound import outbound_of
from consilium.database import Database
from consilium.gateway.app.pipeline_connection import NodeAddress, connect_pipeline
from consilium.gateway.app.recorder_supervisor import RecorderSetup, RecorderSupervisor
from consilium.gateway.protocols.audit.feed import AuditFeed
from consilium.gateway.protocols.audit.syslog import SyslogServer
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.ingest.queue.pipeline import IngestionPipeline, background_recording
from consilium.ledger.genesis import Genesis
from consilium.runtime.jobs import BackgroundJob, Service


@dataclass(frozen=True, slots=True)
class SidecarConfig:
    """The configuration of a sidecar process and its node.

    `custodians` and `institutions` (queried for patient discovery) are nodes that the operator specified. If they
    are empty, the process reaches all institutions through its own node. `names` maps institutions to their names.
    """

    config: Config
    genesis: Genesis
    institution: InstitutionWallet
    node: NodeAddress
    custodians: Sequence[NodeAddress]
    institutions: Sequence[NodeAddress] = ()
    names: Names = field(default_factory=lambda: NO_NAMES)


@dataclass(frozen=True, slots=True)
class SidecarConnections:
    """A sidecar's live connections: its session, the custodians, the ingestion pipeline and the database.

    The configured custodians start with the institution's own node. The process must run the `jobs`.
    """

    institution: Session
    custodians: Sequence[RpcClient]
    pipeline: IngestionPipeline
    jobs: Sequence[BackgroundJob]
    database: Database
    audit: AuditFeed | None = None
    recorder: RecorderSupervisor | None = None

    @property
    def trail(self) -> AuditTrail | None:
        """Where the process stores its audit entries."""
        return None if self.audit is None else self.audit.trail


@asynccontextmanager
async def connect_sidecar(
    sidecar: SidecarConfig, *, recorder_process: bool = False, is_recording: bool = True
) -> AsyncIterator[SidecarConnections]:
    """Open the database, connect to the node, and declare the jobs of the pipeline, the wallet and the audit feed.

    With `recorder_process`, a child process records the queued batches. Without `is_recording`, another
    process must record them. Raises the same errors as `connect_pipeline`.
    """
    async with AsyncExitStack() as stack:
        database, institution, custodian_clients, pipeline = await stack.enter_async_context(
            connect_pipeline(
                sidecar.config, sidecar.genesis, sidecar.institution, sidecar.node, sidecar.custodians
            )
        )
        recorder = None
        jobs = [Service("wallet", sidecar.institution.run, problem=sidecar.institution.problem_code)]
        if is_recording and recorder_process:
            setup = RecorderSetup(
                sidecar.config, sidecar.genesis, sidecar.node, sidecar.custodians, pipeline.leases.holder
            )
            recorder = RecorderSupervisor(setup, sidecar.institution, pipeline)
            jobs.append(Service("ingestion", recorder.run, is_critical=True))
        elif is_recording:
            jobs.append(Service("ingestion", partial(_record, pipeline), is_critical=True))
        telemetry, has_log = sidecar.config.telemetry, sidecar.config.gateway.keeps_audit_log
        siem = (
            SyslogServer(telemetry, sidecar.config.folder, outbound_of(sidecar.config))
            if telemetry.audit_address
            else None
        )
        audit = await database.run(AuditFeed, database, siem, institution.identity, has_log=has_log)
        jobs.append(Service("audit.feed", audit.run, is_critical=True))
        yield SidecarConnections(institution, custodian_clients, pipeline, jobs, database, audit, recorder)


async def _record(pipeline: IngestionPipeline) -> None:
    async with background_recording(pipeline) as recording_task:
        await recording_task
