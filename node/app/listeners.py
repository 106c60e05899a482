"""Build the listeners that serve clients: the RPC server and the portal."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from consilium.appkit import plugins
from consilium.client.rpc.values import BEFORE_ALL
from consilium.config import gateway_address
from consilium.config.layout import REFUSE_OUTDATED_FILE
from consilium.config.loader import Config
from consilium.contracts.people import credentials
from consilium.contracts.registry import Registry
from consilium.ledger.errors import InvariantBroken
from consilium.node.app.kernel import Kernel
from consilium.node.app.services import Services
from consilium.node.app.startup import (
    NodeResources,
)
from consilium.node.metrics.registry import Metrics
from consilium.node.portal.listener import Host, portal_listener, portal_methods, private_methods
from consilium.node.portal.lookups import LookupLog, PatientTables
from consilium.node.portal.pages import Pages
from consilium.node.portal.remote_members import member_methods
from consilium.node.rpc.accountant import Accountant
from consilium.node.rpc.documents import DocumentRoutes
from consilium.node.rpc.institutions import EncryptedCallHandler
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.released_files import ReleasedFiles
from consilium.node.rpc.server import RpcServer
from consilium.node.rpc.service import Service
from consilium.node.rpc.status import NodeStatus
from consilium.node.rpc.streams import BackupStream, VaultStreams
from consilium.node.services.relay.service import RelayService
from consilium.node.services.signaling.relays import RelayServers
from consilium.node.services.signaling.service import SignalingService
from consilium.node.services.staff_access.custodian import ReleaseCheck
from consilium.node.services.staff_access.employer import Employer, Ledger
from consilium.node.stores.backup import backup
from consilium.node.witnessing.routes import CheckpointRoutes
from consilium.runtime.files import exists

ISSUANCES_MAX: Final = 1_000
"""How many of a practitioner's credentials the node searches for a licence that the ledger has not indexed."""


@dataclass(frozen=True, slots=True)
class Listeners:
    """The three entry points through which a client's call reaches the RPC methods."""

    rpc: RpcServer
    portal: RpcServer | None
    encrypted_calls: EncryptedCallHandler | None
    """Answers the calls that other nodes forward. It is None without the institution's wallet."""


def build_listeners(
    config: Config,
    resources: NodeResources,
    kernel: Kernel,
    services: Services,
    status: NodeStatus,
    metrics: Metrics,
    on_broken: Callable[[InvariantBroken], None],
) -> Listeners:
    """Build the listeners without starting them. They call `on_broken` if a request meets a damaged store."""
    store, wallet, vault = resources.executor.store, resources.wallet, services.custody.vault
    service = _build_service(config, resources, kernel, services, status)

    host = Host(None if wallet is None else wallet.identity, lambda: store.state)
    if services.institution.database is not None:
        tables = PatientTables(services.institution.database, host.state)
        host = host._replace(graph_of=tables.graph_of, lookups=LookupLog(tables.save_reads))
    if config.rpc.require_token:
        host = host._replace(without_neighbours=services.signed_entries.without_neighbours)
    portal_rpc_methods = portal_methods(resources.clock, host)
    portal_rpc_methods |= member_methods(
        resources.clock, lambda: store.certified_state, services.calls.mailbox
    )
    encrypted_calls = None
    if wallet is not None:
        encrypted_calls = EncryptedCallHandler(
            wallet,
            service,
            METHODS,
            metrics=metrics,
            on_broken=on_broken,
            # Otherwise our staff could read everything through any other member's listener.
            portal_methods=portal_methods(resources.clock, host._replace(institution=None)),
            requires_hybrid=config.node.require_hybrid_calls,
        )

    def vault_free_bytes() -> int:
        """Return the vault's free space. An object store counts as unlimited, because it enforces its own limits."""
        free_bytes = shutil.disk_usage(config.data_dir).free
        return sys.maxsize if vault.remote else free_bytes

    backups = BackupStream(
        lambda: backup(resources.stores, resources.genesis, resources.key, resources.clock()), on_broken
    )
    routes = (
        *backups.routes,
        *services.backups.routes,
        *VaultStreams(vault, on_broken, vault_free_bytes).routes,
        *ReleasedFiles(service.release_file, vault, on_broken).routes,
        *DocumentRoutes(store, on_broken).routes,
        *CheckpointRoutes(services.checkpoints.archive, store).routes,
        *Pages(
            resources.genesis,
            endpoint=partial(gateway_address.read, config.data_dir, config.gateway.url),
            is_strict=config.node.strict,
        ).routes,
    )
    return Listeners(
        RpcServer(
            service,
            config.rpc,
            resources.token,
            metrics=metrics,
            on_broken=on_broken,
            methods=private_methods(portal_rpc_methods) if config.rpc.require_token else METHODS,
            streams=routes,
            refuses_outdated=exists(config.folder / REFUSE_OUTDATED_FILE),
            requires_remote_token=config.node.strict,
        ),
        portal_listener(service, config.rpc, portal_rpc_methods, routes, metrics, on_broken),
        encrypted_calls,
    )


def _build_service(
    config: Config, resources: NodeResources, kernel: Kernel, services: Services, status: NodeStatus
) -> Service:
    """Build the object that implements the RPC methods."""
    store, wallet, institution = resources.executor.store, resources.wallet, services.institution

    def active_contracts() -> Registry:
        return plugins.rulebook().at(store.state, store.tip.time_ms)

    relay = RelayService(
        config.carrying,
        wallet=wallet,
        executor=resources.executor,
        rules=active_contracts,
        ledger=kernel.submissions,
        clock_ms=resources.clock,
    )
    signaling = SignalingService(
        institution=None if wallet is None else wallet.identity,
        is_first=lambda: services.calls.is_first,
        chain_id=store.chain_id,
        state=lambda: store.state,
        kinds=lambda: [
            channel_kind for contract in active_contracts().contracts for channel_kind in contract.rooms
        ],
        clock=resources.clock,
        relays=RelayServers(config.rooms, config.folder),
        rooms_max=config.rooms.rooms_max,
    )

    def ledger() -> Ledger:
        return Ledger(store.state, store.tip.time_ms)

    async def issuances(practitioner: bytes) -> list[bytes]:
        events = await service.events(
            BEFORE_ALL, ISSUANCES_MAX, frozenset({credentials.ISSUED.name}), practitioner
        )
        return [event_at.event.data for event_at in events]

    employer = release_check = None
    if wallet is not None and institution.database is not None:
        employer = Employer(
            wallet.identity, config.gateway, institution.database, ledger, issuances, services.restrictions
        )
        release_check = ReleaseCheck(employer, ledger, services.calls)
        kernel.submissions.require_roles = employer.require_transaction
    kernel.submissions.refuse_erased = services.custody.lost_erasures.refuse_write
    service: Service = Service(
        genesis=resources.genesis,
        store=store,
        submissions=kernel.submissions,
        waiters=kernel.waiters,
        custody=services.custody,
        accountant=Accountant(store.chain_id, store, resources.clock),
        desk=institution.oversight,
        patients=institution.patients,
        exchange=institution.exchange,
        letters=institution.letters,
        calls=services.calls,
        carrying=relay,
        rooms=signaling,
        status=status,
        own_records=institution.own_records,
        patient_data=institution.patient_data,
        patient_requests=institution.patient_requests,
        staff=institution.staff,
        database=institution.database,
        employer=employer,
        release_check=release_check,
        restrictions=services.restrictions,
        erasure_backlog=services.erasure_backlog,
        check_copies=institution.private_data_repair.request_check,
        part2_programmes=[
            wallet.identity if programme == "institution" else bytes.fromhex(programme)
            for programme in config.intake.part2_programmes
            if wallet is not None
        ],
    )
    return service
