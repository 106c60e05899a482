"""Runs an in-memory node's thread calls on the event loop.

A real node hands every write, store read and signature check to a thread, because its disk can block. The in-memory
node has no disk, and such a hand-off costs more than the call. All other calls, such as those to a database, still use
threads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from contextvars import Context
from functools import partial
from typing import Any, Final
from unittest.mock import patch

NODE_MODULES: Final = (
    "consilium.ledger.",
    "consilium.node.consensus.executor",
    "consilium.node.mempool.",
    "consilium.node.rpc.submissions",
    "consilium.node.rpc.service",
    "consilium.storage.chain",
    "consilium.testkit.memory.",
)
"""The functions of the modules whose names begin like this never wait for anything on an in-memory node."""


@contextmanager
def node_calls_on_the_loop() -> Iterator[None]:
    """Make the running loop execute the node's thread calls itself, in its next iteration."""
    loop = asyncio.get_running_loop()
    if "run_in_executor" in vars(loop):  # Another network on this loop has already done it.
        yield
        return
    run_in_thread = loop.run_in_executor

    def run_in_executor(
        executor: Executor | None, function: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        call = partial(function, *args)
        if not _module_of(call).startswith(NODE_MODULES):
            return run_in_thread(executor, function, *args)
        future = loop.create_future()
        loop.call_soon(_complete, future, call)
        return future

    with patch.object(loop, "run_in_executor", run_in_executor):
        yield


def _module_of(function: Any) -> str:
    """Return the module of a function that may be wrapped in `partial` and `Context.run`."""
    while isinstance(function, partial):
        runs_in_context = isinstance(getattr(function.func, "__self__", None), Context)
        function = function.args[0] if runs_in_context else function.func
    return getattr(function, "__module__", None) or ""


def _complete(future: asyncio.Future[Any], call: Callable[[], Any]) -> None:
    if not future.cancelled():
        try:
            future.set_result(call())
        except Exception as error:  # noqa: BLE001 (the future's owner raises it)
            future.set_exception(error)
