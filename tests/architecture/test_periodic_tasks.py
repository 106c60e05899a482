"""Background work that repeats at an interval uses `runtime.periodic`.

The check finds each `while True` loop that waits for time to pass and has no `return` or `break`. `test_retries.py`
covers the loops that can end.
"""

from __future__ import annotations

import ast
import re

import pytest

from tests.architecture.rules import PACKAGE, files_matching, parse, statements

TIMED_WAIT = re.compile(r"([\w.]+\.)?_?(sleep\((?!0\))|timeout\(|wait_for\()")

EXCEPTIONS = {
    "This is the shared mechanism.": ("runtime/periodic.py:periodically",),
    "The loop consumes a queue, and pauses only for a rate limit or for its turn.": (
        "node/consensus/evidence_reporter.py:run",
        "p2p/mesh.py:_deliver_messages",
        "runtime/logging/writer.py:_run",
    ),
    "An event starts each round, and the time limit is only a fallback or a pause between attempts.": (
        "database/jobs/work_queue.py:run",
        "gateway/app/recorder_process.py:_report",
        "gateway/app/recorder_supervisor.py:_send",
        "gateway/protocols/subscriptions/sender.py:run",
        "node/consensus/forks.py:run",
        "node/consensus/joining.py:run",
        "node/custody/envelope_repair.py:_work",
        "node/custody/release_reporter.py:run",
        "node/custody/replication.py:run",
    ),
    "The loop restarts a child process or a listening socket, and pauses only after a failure.": (
        "gateway/app/recorder_supervisor.py:run",
        "gateway/app/workers/child.py:run",
        "node/mempool/signatures.py:_supervise_process",
        "runtime/net/listener.py:run",
    ),
    "The waits are part of the work: the loop measures them, or paces the phases of a round with them.": (
        "node/app/monitoring.py:sample_loop_lag",
        "node/consensus/freshness.py:run",
        "node/custody/verification.py:run",
    ),
}


def is_endless_and_timed(loop):
    nodes = list(ast.walk(loop))
    return (
        isinstance(loop.test, ast.Constant)
        and not any(isinstance(node, ast.Return | ast.Break) for node in nodes)
        and any(TIMED_WAIT.match(ast.unparse(node)) for node in nodes if isinstance(node, ast.Call))
    )


def looping_functions(tree):
    return {
        function.name
        for function in statements(tree)
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        and any(is_endless_and_timed(node) for node in statements(function) if isinstance(node, ast.While))
    }


def test_no_periodic_loop_is_written_by_hand():
    found = {
        f"{path.relative_to(PACKAGE)}:{name}"
        for path in files_matching("while True")
        for name in looping_functions(parse(path))
    }
    allowed = {function for functions in EXCEPTIONS.values() for function in functions}
    assert sorted(found - allowed) == [], "Use runtime.periodic.periodically in these functions."
    assert sorted(allowed - found) == [], "Remove these functions from EXCEPTIONS."


@pytest.mark.parametrize(
    ("body", "is_found"),
    [
        ("while True:\n  await sweep()\n  await asyncio.sleep(60)", True),
        ("while True:\n  await self._sleep(PAUSE_S)", True),
        ("while True:\n  async with asyncio.timeout(1): await changed.wait()", True),
        ("while True:\n  await handle(await queue.get())\n  await asyncio.sleep(0)", False),
        ("while True:\n  if await ready(): return\n  await asyncio.sleep(1)", False),
    ],
)
def test_the_check_tells_periodic_loops_from_other_loops(body, is_found):
    assert looping_functions(ast.parse(f"async def run():\n {body}")) == ({"run"} if is_found else set())


def test_the_nodes_services_declare_their_periodic_work():
    """Only the kernel repeats work by itself. The tick in `wiring.py` drives consensus."""
    callers = {path.relative_to(PACKAGE).as_posix() for path in files_matching(r"\bperiodically\(")}
    found = {path for path in callers if path.startswith("node/") and not path.startswith("node/consensus/")}
    assert found == {"node/app/wiring.py"}, "Declare a runtime.jobs.Periodic, and add it to the node's jobs."
