"""A pytest plugin that runs the default tier on virtual time, without network sockets, subprocesses or real sleeps."""

from __future__ import annotations

import functools
import multiprocessing.process
import os
import socket
import subprocess
import time
import traceback
from collections.abc import Iterator

import pytest

from consilium.testkit.virtual_time import virtual_time
from tests.support.running.tiers import DEFAULT, tier_of

FORBIDDEN = (
    ("opened a network socket", socket.socket, ("bind", "connect", "connect_ex", "sendto")),
    ("started a subprocess", subprocess.Popen, ("__init__",)),
    ("started a subprocess", multiprocessing.process.BaseProcess, ("start",)),
    ("started a subprocess", os, ("fork", "forkpty", "posix_spawn", "posix_spawnp", "system")),
    ("slept in real time", time, ("sleep",)),
)
"""Each row holds the description of a violation, an object, and the names of its functions that commit it."""
ADVICE = (
    "Tests of the default tier must not do that. Use the in-memory network, or mark the test or its module with "
    "`pytest.mark.integration` (CONTRIBUTING.md)."
)
VIOLATIONS = pytest.StashKey[list[str]]()


@pytest.fixture(scope="session", autouse=True)
def _isolation(request: pytest.FixtureRequest) -> Iterator[None]:
    """Install the guards once, so that they also cover fixtures of module and session scope."""
    with pytest.MonkeyPatch.context() as patch:
        for violation, owner, names in FORBIDDEN:
            for name in names:
                patch.setattr(owner, name, _guarded(request.config, violation, getattr(owner, name)))
        yield


def _guarded(config: pytest.Config, violation: str, function):
    @functools.wraps(function)
    def guard(*arguments, **options):
        __tracebackhide__ = True
        violations = config.stash.get(VIOLATIONS, None)
        if violations is not None and not _is_importing():
            violations.append(f"This test {violation} ({function.__qualname__}). {ADVICE}")
            pytest.fail(violations[-1])
        return function(*arguments, **options)

    return guard


def _is_importing() -> bool:
    """Some libraries probe the machine when they are first imported. Which test imports them depends on the order."""
    return any(frame.f_code.co_name == "_find_and_load" for frame, _ in traceback.walk_stack(None))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item):
    if tier_of(item) != DEFAULT or item.get_closest_marker("smoke"):
        return (yield)
    item.config.stash[VIOLATIONS] = []
    try:
        with virtual_time():
            return (yield)
    finally:
        del item.config.stash[VIOLATIONS]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Fail the test even if the code under test caught the guard's exception, or raised it in a background task."""
    report = yield
    if violations := item.config.stash.get(VIOLATIONS, None):
        if not report.failed or violations[0] not in report.longreprtext:
            report.outcome, report.longrepr = "failed", violations[0]
        violations.clear()
    return report
