"""A gateway's worker process, which the supervisor starts. It stops on SIGTERM, or when its standard input closes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
import signal
import sys
import threading
from functools import partial
from typing import Final

import msgspec
import structlog

from consilium.gateway.app.running_jobs import end_task
from consilium.runtime.garbage_collection import collect_less_often, tune_garbage_collector

if __name__ == "__main__":
    collect_less_often()  # This speeds up the imports below.

from consilium.client.wallet import Wallet
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.reload import ConfigReloader
from consilium.gateway.app.endpoint_process import Worker, run_endpoint, run_until_signalled
from consilium.gateway.app.sidecar import SidecarConfig
from consilium.gateway.app.workers.listener import PassedConnections, WorkerListener
from consilium.gateway.app.workers.messages import HEARTBEAT_S, WorkerSetup, WorkerStatus
from consilium.gateway.app.workers.routing import WorkerRouter
from consilium.ledger.errors import Refused
from consilium.runtime import scheduling
from consilium.runtime.hardening import disable_core_dumps
from consilium.runtime.logging.setup import configure_logging, flush_log, log_uncaught
from consilium.runtime.periodic import periodically
from consilium.runtime.rate_limit import share_named_limits
from consilium.runtime.shared_buckets import SharedBuckets

FLUSH_TIMEOUT_S: Final = 1.0

_log: Final = structlog.get_logger("gateway")


class _SupervisedWallet(InstitutionWallet):
    """The institution's wallet in a worker, which has no passphrase. The supervisor watches the file instead."""

    __slots__ = ()

    async def run(self) -> None:
        await asyncio.get_running_loop().create_future()


def main() -> int:
    """Serve until the supervisor stops this process, and return the exit status."""
    disable_core_dumps()
    if not isinstance(setup := _receive(), WorkerSetup):
        return 0
    config = setup.gateway.config
    configure_logging(config.log.level, config.log.format)
    log_uncaught()
    os.set_blocking(sys.stdout.fileno(), False)
    tune_garbage_collector()
    try:
        share_named_limits(SharedBuckets(setup.gateway.rate_limits_path))
        run_until_signalled(config, partial(_serve, setup))
    except Refused as refusal:
        _report(WorkerStatus(refusal.code, refusal.detail))
        return 1
    return 0


async def _serve(setup: WorkerSetup, stop: asyncio.Event, reloader: ConfigReloader) -> None:
    gateway, address = setup.gateway, setup.address
    wallet = _SupervisedWallet(gateway.config, Wallet.decoded(setup.wallet), [])
    threading.Thread(target=_follow_supervisor, args=(wallet,), name="supervisor", daemon=True).start()
    sidecar = SidecarConfig(
        gateway.config,
        gateway.genesis,
        wallet,
        gateway.node,
        gateway.custodians,
        gateway.institutions,
        gateway.names,
    )
    router, clients = (
        WorkerRouter(address, gateway.workers),
        PassedConnections(setup.connections_descriptor, gateway.port),
    )
    worker = Worker(
        port=gateway.port,
        is_write_worker=address.is_write_worker,
        listens_for_hl7=address == gateway.workers[0],
        dev_credentials=gateway.dev_credentials,
        middleware=router.middleware,
        listener=lambda server, certificate: WorkerListener(
            server, clients, certificate, address.socket_path
        ),
    )

    async def send_heartbeat() -> None:
        _report(WorkerStatus())

    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(router.close)

        def on_serving(_announcement: object) -> None:
            if address.is_write_worker:
                scheduling.yield_to_interactive_processes()
            else:
                scheduling.prefer_quick_wake_ups()
            _log.info("gateway.worker_started", worker=address.name, pid=os.getpid())
            heartbeats = asyncio.create_task(
                periodically(HEARTBEAT_S, send_heartbeat), name="gateway.heartbeat"
            )
            stack.push_async_callback(end_task, heartbeats)

        await run_endpoint(sidecar, None, on_serving, stop, reloader, worker)


def _receive() -> object:
    """Return the supervisor's next message, or None if it has ended."""
    try:
        return pickle.load(sys.stdin.buffer)
    except EOFError, pickle.UnpicklingError:
        return None


def _follow_supervisor(wallet: InstitutionWallet) -> None:
    """Adopt each new wallet. When the input ends, stop as on SIGTERM, which works even if the event loop hangs."""
    try:
        while isinstance(encoded_wallet := _receive(), bytes):
            wallet.adopt_keys(Wallet.decoded(encoded_wallet))
    finally:
        os.kill(os.getpid(), signal.SIGTERM)


def _report(status: WorkerStatus) -> None:
    with contextlib.suppress(BlockingIOError, BrokenPipeError):  # The supervisor is busy, or it has ended.
        os.write(sys.stdout.fileno(), b"%s\n" % msgspec.json.encode(status))


if __name__ == "__main__":
    try:
        exit_status = main()
    except Exception:  # noqa: BLE001 (the process ends)
        _log.exception("gateway.worker_failed")
        exit_status = 1
    flush_log(FLUSH_TIMEOUT_S)
    os._exit(exit_status)  # A normal exit would wait for the thread that reads standard input.
