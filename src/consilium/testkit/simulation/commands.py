"""Run a `consilium` command inside the simulation.

A command is synchronous and calls `asyncio.run`. It therefore runs in a thread, which passes each coroutine to the
simulated loop. The thread and the loop take turns, so the order of events never depends on the scheduler.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Coroutine, Sequence
from concurrent.futures import Future
from contextvars import copy_context
from functools import cache, lru_cache
from importlib import import_module
from queue import Queue
from threading import Thread
from typing import Any, Final
from unittest.mock import patch

import typer.testing
from typer.main import get_command

from consilium.ledger.errors import Refused

TURN_TIMEOUT_S: Final = 600.0
"""The real time for which the thread and the loop wait for each other."""

_build_command: Final = cache(get_command)


@cache
def _program() -> Any:
    """Return the command line's entry point. It is in a higher layer, so it is found by name, as a shell does."""
    return import_module("consilium.cli.main").app


async def run_command(words: Sequence[str]) -> Any:
    """Run a command with `--json`, and return its output. Raises the command's Refused error.

    Commands run one at a time, because each replaces `asyncio.run` and the standard streams.
    """
    async with _lock_of(asyncio.get_running_loop()):
        return await _run_alone(words)


@lru_cache(maxsize=1)
def _lock_of(loop: asyncio.AbstractEventLoop) -> asyncio.Lock:
    return asyncio.Lock()


async def _run_alone(words: Sequence[str]) -> Any:
    turns: Queue[Any] = Queue(1)

    def run_on_loop(coroutine: Coroutine[Any, Any, Any], **options: Any) -> Any:
        outcome: Future[Any] = Future()
        turns.put((coroutine, copy_context(), outcome))
        return outcome.result(TURN_TIMEOUT_S)

    def invoke() -> None:
        try:
            turns.put(typer.testing.CliRunner().invoke(_program(), [*words, "--json"]))
        except BaseException as error:  # noqa: BLE001 - the loop raises it
            turns.put(error)

    with (
        patch.object(asyncio, "run", run_on_loop),
        patch.object(typer.testing, "_get_command", _build_command),
    ):
        Thread(target=invoke, name="command", daemon=True).start()
        while isinstance(turn := turns.get(timeout=TURN_TIMEOUT_S), tuple):
            coroutine, context, outcome = turn
            try:
                outcome.set_result(await asyncio.create_task(coroutine, context=context))
            except BaseException as error:  # noqa: BLE001 - the command receives it
                outcome.set_exception(error)
    if isinstance(turn, BaseException):
        raise turn
    if turn.exception is not None and not isinstance(turn.exception, SystemExit):
        raise turn.exception
    output = json.loads(turn.stdout or "null")
    if turn.exit_code and isinstance(output, dict) and isinstance(failure := output.get("error"), dict):
        raise Refused(failure["code"], f"consilium {' '.join(words)}: {failure.get('detail', '')}")
    if turn.exit_code and output is None:
        raise RuntimeError(f"consilium {' '.join(words)} exited with status {turn.exit_code}: {turn.output}")
    return output
