"""Loops that repeat a failed attempt or poll for a condition take their limits and delays from `runtime.retry`.

The check is a heuristic on one function at a time. It ignores an endless loop, which is a periodic background task.
"""

from __future__ import annotations

import ast
import re

import pytest

from tests.architecture.rules import PACKAGE, files_matching, parse, statements

ATTEMPT_LIMIT = re.compile(r"(\b|_)(tries|retries|attempts|again)(\b|_)", re.IGNORECASE)

EXCEPTIONS = {
    "The wait blocks a thread, and `Retry` is asynchronous.": (
        "cli/demo/sidecar.py:start",
        "testkit/cluster/processes.py:wait",
    ),
    "Progress resets the count of failures, so no fixed series of attempts describes the loop.": (
        "client/operations/charts/files.py:_upload",
        "client/operations/charts/files.py:read",
        "client/operations/charts/files.py:run",
        "node/sync/state_sync.py:_fetch_parts_from",
    ),
    "Each round has new input: a missing fact, a smaller batch, another process's transaction or the next block.": (
        "appkit/cli/idempotency.py:once",
        "applications/supply/workflows/capture.py:_decide",
        "applications/trials/client/__init__.py:_encrypt_batch",
        "client/signaling.py:say",
        "node/services/private_data/service.py:_check_when_referenced",
        "testkit/simulation/approvals.py:resume_after_approvals",
    ),
    "The loop repeats no operation. It ends a pause early if urgent work arrives.": (
        "ingest/queue/pipeline.py:_sleep_unless_urgent",
        "node/custody/release_reporter.py:_gather_automated_reads",
    ),
    "The loop divides one simulated pause into strides.": ("testkit/simulation/loop.py:hurry",),
    "The attempts overlap, because a slow node is raced against the next one.": (
        "client/rpc/failover.py:answer",
    ),
    "The loop is a background task of the node, or it pauses only to limit its load.": (
        "node/consensus/forks.py:run",
        "node/consensus/joining.py:run",
        "node/consensus/restart.py:_report_lost_vote_log",
        "node/custody/release_reporter.py:run",
        "node/stores/housekeeping.py:_rest",
        "node/stores/state_scan.py:search",
        "node/sync/snapshots.py:run",
        "runtime/jobs.py:keep_running",
    ),
}


def repeats_by_hand(loop):
    """Return whether a loop can end, and sleeps, counts attempts, or repeats an awaited call after an error."""
    if isinstance(loop, ast.While):
        nodes = list(ast.walk(loop))
        is_open = ast.unparse(loop.test) == "True"
        if is_open and not any(isinstance(node, ast.Return | ast.Break) for node in nodes):
            return False
    elif isinstance(loop, ast.For) and re.match(r"(range|(itertools\.)?count)\(", ast.unparse(loop.iter)):
        nodes, is_open = list(ast.walk(loop)), True
        if ATTEMPT_LIMIT.search(ast.unparse(loop.iter)) and any(
            isinstance(node, ast.Await) for node in nodes
        ):
            return True
    else:
        return False
    calls = [ast.unparse(node) for node in nodes if isinstance(node, ast.Call)]
    if any(re.match(r"(\w+\.)?_?sleep\((?!0\))", call) for call in calls):
        return True
    return is_open and "attempts.pause()" not in calls and any(map(repeats_after_error, nodes))


def repeats_after_error(node):
    """Return whether a statement awaits a call, leaves the loop on success, and can stay in it after an error."""
    if isinstance(node, ast.Try):
        stays = any(not always_leaves(handler.body) for handler in node.handlers)
        success = [*node.body, *node.orelse]
    elif isinstance(node, ast.With):
        stays, success = "suppress(" in ast.unparse(node.items[0]), node.body
    else:
        return False
    inside = [child for statement in success for child in ast.walk(statement)]
    return (
        stays
        and any(isinstance(child, ast.Await) for child in inside)
        and any(isinstance(child, ast.Return | ast.Break) for child in inside)
    )


def always_leaves(body):
    continues = any(isinstance(node, ast.Continue) for statement in body for node in ast.walk(statement))
    return not continues and isinstance(body[-1], ast.Raise | ast.Return | ast.Break)


def retrying_functions(tree):
    return {
        function.name
        for function in statements(tree)
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        and any(
            repeats_by_hand(node) for node in statements(function) if isinstance(node, ast.While | ast.For)
        )
    }


def test_no_retry_loop_is_written_by_hand():
    found = {
        f"{path.relative_to(PACKAGE)}:{name}"
        for path in files_matching(r"\n +while\b|range\(|count\(")
        for name in retrying_functions(parse(path))
    }
    allowed = {function for functions in EXCEPTIONS.values() for function in functions}
    assert sorted(found - allowed) == [], "Use Retry.call, Retry.poll or Retry.schedule in these functions."
    assert sorted(allowed - found) == [], "Remove these functions from EXCEPTIONS."


@pytest.mark.parametrize(
    ("body", "is_named"),
    [
        ("while not await ready(): await asyncio.sleep(1)", True),
        ("while alive(): time.sleep(POLL_S)", True),
        ("for _ in range(TRIES_MAX):\n  if await send(): return", True),
        ("for _ in range(3):\n  with suppress(Refused): return await send()", True),
        ("while True:\n  try: return await send()\n  except Refused: pass", True),
        ("while True:\n  try: await send()\n  except Refused: continue\n  else: break", True),
        ("while True:\n  try: return await send()\n  except Refused: raise Lost()", False),
        ("while True:\n  await sweep()\n  await asyncio.sleep(60)", False),
        ("while queue: await asyncio.sleep(0)", False),
        ("for start in range(0, size, ENTRIES_MAX): await send(start)", False),
        ("async for _ in POLICY.schedule():\n  with suppress(Refused): return await send()", False),
        ("while True:\n  try: return await send()\n  except Refused: await attempts.pause()", False),
    ],
)
def test_the_check_tells_retry_loops_from_other_loops(body, is_named):
    assert retrying_functions(ast.parse(f"async def run():\n {body}")) == ({"run"} if is_named else set())
