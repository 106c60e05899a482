"""The gateway's recorder process, which `recorder_supervisor` starts. It ends when its standard input closes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import structlog

from consilium.runtime.garbage_collection import collect_less_often, tune_garbage_collector

if __name__ == "__main__":
    collect_less_often()  # This speeds up the imports below.

from consilium.client.session import Session
from consilium.client.wallet import HeldWallet, Wallet
from consilium.database.queued_patients import GATHER_MS
from consilium.gateway.app.pipeline_connection import PipelineConnection, connect_pipeline
from consilium.gateway.app.recorder_supervisor import (
    ALIVE,
    DECIDED,
    HEARTBEAT_S,
    STALLED,
    STOP_TIMEOUT_S,
    RecorderSetup,
    RecorderUpdate,
)
from consilium.ingest.queue.pipeline import POLL_INTERVAL_S, IngestionPipeline
from consilium.ledger.errors import Refused
from consilium.runtime.hardening import disable_core_dumps
from consilium.runtime.logging.setup import configure_logging, flush_log, log_uncaught, reopen_log

PATIENTS_AT_ONCE_MAX: Final = 512
START_INTERVAL_S: Final = 0.2
"""The interval at which the recorder starts recording the waiting patients' batches under load. The first write after
an idle period does not wait.
"""
GATHER_S: Final = GATHER_MS / 1_000 - POLL_INTERVAL_S
"""The recorder notices the end of the wait at its next poll, which must be within GATHER_MS."""
THREADS: Final = 4
NICENESS: Final = 5
"""The process yields the processor to the gateway and the node, whose clients are waiting."""

_log: Final = structlog.get_logger("gateway")


def main() -> int:
    """Record until the gateway closes the pipe, and return the exit status."""
    disable_core_dumps()
    try:
        setup, first_update = _receive(), _receive()
    except EOFError:
        return 0
    if not isinstance(setup, RecorderSetup) or not isinstance(first_update, RecorderUpdate):
        raise TypeError("only a gateway can start its recorder process")
    configure_logging(setup.config.log.level, setup.config.log.format)
    log_uncaught()
    try:
        asyncio.run(_run(setup, first_update))
    except Refused as refusal:
        _log.error("receiving.stands_still", code=refusal.code, detail=refusal.detail)
        return 1
    return 0


def _receive() -> object:
    """Read the gateway's next message. Raises EOFError if the gateway has stopped."""
    try:
        return pickle.load(sys.stdin.buffer)
    except pickle.UnpicklingError:  # The gateway was killed while it wrote.
        raise EOFError from None


async def _run(setup: RecorderSetup, first_update: RecorderUpdate) -> None:
    loop, wallet, stop = (
        asyncio.get_running_loop(),
        HeldWallet(Wallet.decoded(first_update.wallet)),
        asyncio.Event(),
    )
    loop.set_default_executor(ThreadPoolExecutor(THREADS))
    async with connect_pipeline(
        setup.config, setup.genesis, wallet, setup.node, setup.custodians
    ) as connection:
        connection.pipeline.leases.holder = setup.holder
        _apply(first_update, wallet, connection)
        os.nice(NICENESS)
        tune_garbage_collector()

        def forward_update(update: object) -> None:
            if isinstance(update, RecorderUpdate):
                loop.call_soon_threadsafe(_apply, update, wallet, connection)
            else:
                loop.call_soon_threadsafe(stop.set)

        threading.Thread(target=_read_updates, args=(forward_update,), name="updates", daemon=True).start()
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(connection.pipeline.run(PATIENTS_AT_ONCE_MAX, START_INTERVAL_S, GATHER_S)),
                group.create_task(_report(connection.pipeline)),
            ]
            await stop.wait()
            for task in tasks:
                task.cancel()


def _read_updates(forward_update: Callable[[object], None]) -> None:
    """Forward each update from the gateway, and None when the input ends. Then exit, even if the event loop hangs."""
    with contextlib.suppress(RuntimeError):  # The event loop has closed.
        with contextlib.suppress(EOFError):
            while True:
                forward_update(_receive())
        forward_update(None)
    time.sleep(STOP_TIMEOUT_S)
    os._exit(1)


def _apply(update: RecorderUpdate, wallet: HeldWallet, connection: PipelineConnection) -> None:
    institution, recorders = connection.institution, connection.pipeline.recorders
    if update.wallet:
        wallet.adopt_keys(Wallet.decoded(update.wallet))
    for practitioner, encoded_wallet in update.sessions.items():
        session = recorders.find(practitioner)
        if session is None or session.wallet.encoded() != encoded_wallet:
            session = Session(
                institution.rpc,
                institution.genesis,
                Wallet.decoded(encoded_wallet),
                clock_ms=lambda: institution.clock_ms,
                sender=practitioner,
            )
        recorders.note(session)
    if update.log is not None:
        configure_logging(update.log.level, update.log.format)
        reopen_log()
    connection.pipeline.work_available.set()


async def _report(pipeline: IngestionPipeline) -> None:
    """Tell the gateway that this process is alive, whether it is stalled, and when a batch has an outcome."""
    output, status_byte = sys.stdout.fileno(), ALIVE
    os.set_blocking(output, False)
    while True:
        outcome_event = pipeline.outcome_event
        with contextlib.suppress(BlockingIOError, BrokenPipeError):  # The gateway is busy, or it has ended.
            os.write(output, status_byte)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(HEARTBEAT_S):
                await outcome_event.wait()
        status_byte = DECIDED if outcome_event.is_set() else STALLED if pipeline.is_stalled else ALIVE


if __name__ == "__main__":
    status = main()
    flush_log(STOP_TIMEOUT_S)
    os._exit(status)  # A normal exit would wait for the thread that reads standard input.
