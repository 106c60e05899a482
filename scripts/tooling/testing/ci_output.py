"""A pytest plugin for CI (`-p scripts.tooling.testing.ci_output`), which is active if the variable CI is set.

It prints each failure immediately, because a run that exceeds its time limit never reaches pytest's summary. It also
lists the slowest tests at the end.
"""

from __future__ import annotations

import os
from typing import Any

import pytest

SLOWEST_COUNT = 40
SLOW_S = 20.0


class FailurePrinter:
    """Prints the report of a failed test, whether it ran in this process or on an xdist worker."""

    def __init__(self, terminal: Any) -> None:
        self._terminal = terminal

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._terminal.write(f"\n{report.nodeid}: failed\n{report.longreprtext}\n", flush=True)


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    terminal = config.pluginmanager.getplugin("terminalreporter")
    if not os.environ.get("CI") or terminal is None or hasattr(config, "workerinput"):
        return
    config.pluginmanager.register(FailurePrinter(terminal), "consilium-failures")
    if config.option.durations is None:
        config.option.durations, config.option.durations_min = SLOWEST_COUNT, SLOW_S
