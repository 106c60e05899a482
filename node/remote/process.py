"""Run a remote member's RPC and its duties inside its gateway's process, on an event loop of their own.

The folder has a node's stores, so that backups work unchanged. The chain holds only the genesis block, the vault is
empty, and the share store holds the log of disclosures.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from functools import cache, partial
from types import SimpleNamespace
from typing import Any, Final, cast

import msgspec
import structlog
from aiohttp import web

from consilium.client.rpc import remote_members
from consilium.client.rpc.transport import open_session
from consilium.config import gateway_address
from consilium.config.addresses import listeners_tls
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.loader import Config, write_ports
from consilium.config.port_owners import port_faults
from consilium.config.simulated_clock import node_clock
from consilium.config.strict import require_safe_node
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.genesis import Genesis
from consilium.node.app.row_expiry import RowExpiry
from consilium.node.backup.service import MISSING_PATH, BackupService
from consilium.node.custody.local_reads.committer import CHECK_INTERVAL_S, ReadingsCommitter
from consilium.node.membership.keys.activation import KeyActivation
from consilium.node.metrics.registry import Metrics
from consilium.node.portal.listener import Host, portal_listener, portal_methods
from consilium.node.portal.pages import Pages
from consilium.node.remote import folder
from consilium.node.remote.api import RemoteApi, methods_for_other_members
from consilium.node.remote.erasures import RemoteErasures
from consilium.node.remote.ledger import RemoteLedger
from consilium.node.remote.patient_answers import open_services
from consilium.node.remote.validators import CALL_TIMEOUT_S, Listener, Validators
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.institutions import RUNNING_MAX, EncryptedCallHandler
from consilium.node.rpc.server import RpcServer
from consilium.node.rpc.streams import Route, refused
from consilium.node.services.proxy.mailbox import FETCH_S
from consilium.node.services.submitter import Submitter
from consilium.node.stores.disk import Stores, read_genesis
from consilium.runtime.clock import NodeClock, wall_ms
from consilium.runtime.files import load_token
from consilium.runtime.jobs import BackgroundJob, JobRunner, Periodic
from consilium.runtime.periodic import Pause
from consilium.runtime.retry import Retry
from consilium.runtime.threads import ComponentExecutor

STOP_TIMEOUT_S: Final = 10.0
FETCH_BACKOFF: Final = Retry(first_s=0.5, max_s=5.0)

_log = structlog.get_logger("consilium.node")


@contextmanager
def serving_in_thread(config: Config, wallet: InstitutionWallet) -> Iterator[None]:
    """Serve until the context ends. Raises Refused `config.*`, `store.*` or `remote.unsupported` at the start."""
    require_safe_node(config)
    started: Future[Callable[[], object]] = Future()

    async def serve(stores: Stores) -> None:
        loop, stop = asyncio.get_running_loop(), asyncio.Event()
        loop.set_default_executor(ComponentExecutor())
        async with AsyncExitStack() as stack:
            try:
                await _Member(config, wallet, stores, stack).start()
            except Exception as error:  # noqa: BLE001 - The thread that waits for the start raises it.
                started.set_exception(error)
                return
            started.set_result(partial(loop.call_soon_threadsafe, stop.set))
            await stop.wait()

    with ExitStack() as stack:
        stores = folder.open_stores(config, stack)
        for section, refusal in port_faults(config):
            if section == "rpc":
                raise refusal
        thread = threading.Thread(target=asyncio.run, args=[serve(stores)], name="remote ledger", daemon=True)
        thread.start()
        stack.callback(thread.join, STOP_TIMEOUT_S)
        stack.callback(started.result())
        yield


class _Member:
    """The parts of a remote member, built in the order of their dependencies. `stack` closes them."""

    def __init__(
        self, config: Config, wallet: InstitutionWallet, stores: Stores, stack: AsyncExitStack
    ) -> None:
        self._config, self._wallet, self._stack, self._metrics = config, wallet, stack, Metrics()
        self._genesis: Genesis = read_genesis(config)
        chain_id = self._genesis.chain_id
        self._clock = clock = NodeClock(node_clock(config, chain_id) or wall_ms)
        self._database = database = LazyDatabase(config, wallet)
        stack.callback(database.close)
        connections = open_session(listeners_tls(config))
        stack.push_async_callback(connections.close)
        self._validators = Validators(config.node.listeners, connections, self._genesis, wallet, clock)
        self._ledger = ledger = RemoteLedger(self._validators, wallet.identity)
        self._submitter = Submitter(wallet, chain_id, ledger, self._tip_ms, clock)
        self._erasures = RemoteErasures(ledger, database, self._submitter)
        self._backups = BackupService(config, stores, database)
        log_store = folder.log_store(stores, wallet)
        services = partial(open_services, config, ledger, chain_id, wallet, database, log_store, clock)
        self._api = RemoteApi(
            config, self._genesis, ledger, database, self._erasures, services, clock, self._sections
        )
        self._calls = EncryptedCallHandler(
            wallet,
            cast("NodeApi", self._api),
            methods_for_other_members(),
            metrics=self._metrics,
            on_broken=_report_damage,
            portal_methods={
                name: method
                for name, method in methods_for_other_members().items()
                if name != "staff.access"  # Only a custodian's node asks for an employee's roles.
            },
            requires_hybrid=config.node.require_hybrid_calls,
        )
        self._api.answer_own_call = self._calls.answer
        self._runner = JobRunner(self._jobs())

    async def start(self) -> None:
        """Ask each validator once, open the listeners, and start the jobs."""
        config, api = self._config, cast("NodeApi", self._api)
        await asyncio.gather(*map(self._validators.check, self._validators.listeners))
        endpoint = partial(gateway_address.read, config.data_dir, config.gateway.url)
        pages = Pages(self._genesis, endpoint=endpoint, is_strict=config.node.strict).routes
        methods = self._api.portal_methods(portal_methods(self._clock, Host(None, lambda: self._ledger)))
        rpc = RpcServer(
            api,
            config.rpc,
            await asyncio.to_thread(load_token, config.token_path),
            metrics=self._metrics,
            on_broken=_report_damage,
            methods=self._api.own_methods(methods),
            streams=(*self._backup_routes(), *pages),
            requires_remote_token=config.node.strict,
        )
        portal = portal_listener(api, config.rpc, methods, pages, self._metrics, _report_damage)
        for server in filter(None, (rpc, portal)):
            await server.start()
            self._stack.push_async_callback(server.stop)
        await asyncio.to_thread(write_ports, config, {"p2p": 0, "rpc": rpc.port})
        self._stack.callback(config.ports_path.unlink, missing_ok=True)
        jobs_task = asyncio.create_task(self._runner.run())
        self._stack.push_async_callback(asyncio.wait, [jobs_task])
        self._stack.callback(jobs_task.cancel)

    def _backup_routes(self) -> list[Route]:
        """Return the routes of backups. Listing a restore's losses needs blocks, so that route reports an error."""

        async def refuse(_: web.Request) -> web.Response:
            return refused(Refused("remote.unsupported", "only a node can list what a restore has lost"))

        routes = [route for route in self._backups.routes if route.path != MISSING_PATH]
        return [*routes, Route("POST", MISSING_PATH, refuse)]

    def _jobs(self) -> list[BackgroundJob]:
        validators, ledger = self._validators, self._ledger
        chain = SimpleNamespace(state=ledger, tip=_NewestTip(validators))
        return [
            *validators.jobs(),
            *map(self._calls_job, validators.listeners),
            self._erasures.job(self._config.node.erasure_check_s),
            self._log_job(),
            KeyActivation(self._wallet, cast("Any", chain)).job(),
            RowExpiry(self._database, self._clock).job(),
            self._backups.journal_job(),
            self._backups.status_job(),
            self._backups.restore_job(
                lambda: self._api.healthy()[0], lambda: ledger.blocking(self._erasures.check_all())
            ),
        ]

    def _sections(self) -> dict[str, Any]:
        job_statuses = self._runner.status()
        return {
            "backup": self._backups.status(),
            "wallet": self._wallet.status(),
            "failing": [
                {"part": job.name, "reason": job.last_error} for job in job_statuses if job.last_error
            ],
            "jobs": msgspec.to_builtins(job_statuses),
        }

    def _tip_ms(self) -> int:
        return self._validators.tip.time_ms

    def _log_job(self) -> Periodic:
        """Declare the job that commits the log of disclosures to the ledger, as a node does."""

        @cache
        def open_committer() -> ReadingsCommitter:
            reads = self._api.services().reads
            reads.log.check(reads.is_batch_end)
            return ReadingsCommitter(
                read_service=reads,
                tip_ms=self._tip_ms,
                state=lambda: self._ledger,
                submitter=self._submitter,
                clock_ms=self._clock,
            )

        async def commit() -> None:
            await (await asyncio.to_thread(open_committer)).check()

        return Periodic("disclosure log", CHECK_INTERVAL_S, commit)

    def _calls_job(self, listener: Listener) -> Periodic:
        """Declare the job that fetches the encrypted calls that wait at one validator, and answers them there."""
        validators = self._validators
        answer_tasks: set[asyncio.Task[None]] = set()

        async def answer(call: remote_members.FetchedCall) -> None:
            response = None
            with suppress(Refused):  # The caller learns that the member did not answer.
                response = await self._calls.answer(call.sealed)
            with suppress(Refused):
                params = validators.signed({"id": call.id.hex(), "sealed": response})
                await validators.call(listener, remote_members.ANSWER, params, dict[str, Any])

        async def fetch() -> Pause:
            timeout_s = FETCH_S + CALL_TIMEOUT_S
            fetched = await validators.call(
                listener, remote_members.CALLS, validators.signed({}), remote_members.CallsValue, timeout_s
            )
            for call in fetched.calls[: RUNNING_MAX - len(answer_tasks)]:
                answer_tasks.add(task := asyncio.create_task(answer(call)))
                task.add_done_callback(answer_tasks.discard)
            return Pause(0)

        return Periodic(
            f"calls at {listener.url}", FETCH_BACKOFF.first_s, fetch, wait_first=False, backoff=FETCH_BACKOFF
        )


class _NewestTip:
    """The newest header's time, in the form in which a chain store has it."""

    def __init__(self, validators: Validators) -> None:
        self._validators = validators

    @property
    def time_ms(self) -> int:
        return self._validators.tip.time_ms


def _report_damage(error: InvariantBroken) -> None:
    """Log a damaged store. A remote member casts no votes, so it need not halt."""
    _log.error("store.corrupt", reason=str(error))
