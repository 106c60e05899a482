"""A pytest plugin that shows a progress bar instead of dots on a terminal (`-p scripts.tooling.testing.progress_bar`).

A failed test is named immediately, above the bar. If the output is not a terminal, pytest's own output is
unchanged.
"""

from __future__ import annotations

import time
from typing import Any

import pytest

WIDTH = 30


class Bar:
    """A progress bar that counts the tests of one run, whether they run in this process or on xdist workers."""

    def __init__(self, terminal: Any) -> None:
        self._terminal = terminal
        self._started_s = time.monotonic()
        self._total_count = self._finished_count = self._failed_count = 0

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._total_count = len(session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, node: Any, ids: list[str]) -> None:
        self._total_count = len(ids)

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report: Any) -> tuple[str, str, str] | None:
        """Suppress pytest's one-character progress output."""
        if getattr(report, "when", None) is None or hasattr(report, "wasxfail"):
            return None
        if report.failed:
            return "failed" if report.when == "call" else "error", "", ""
        return ("skipped" if report.skipped else "passed") if self._is_final_report(report) else "", "", ""

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._failed_count += 1
            self._terminal.write(f"\r\033[K{report.nodeid}: failed\n", red=True)
        if report.when == "teardown":
            self._finished_count += 1
            self._terminal.write(f"\r\033[K{self._line()}", flush=True)

    def pytest_sessionfinish(self) -> None:
        self._terminal.write("\r\033[K")

    def _line(self) -> str:
        filled_width = WIDTH * self._finished_count // max(1, self._total_count)
        spent_s = time.monotonic() - self._started_s
        remaining_s = spent_s * (self._total_count - self._finished_count) / self._finished_count
        failed_text = f", {self._failed_count} failed" if self._failed_count else ""
        bar = "#" * filled_width + "." * (WIDTH - filled_width)
        return (
            f"[{bar}] {self._finished_count} of {self._total_count}{failed_text}, "
            f"{remaining_s // 60:.0f}:{remaining_s % 60:02.0f} left"
        )

    @staticmethod
    def _is_final_report(report: Any) -> bool:
        return report.when == "call" or report.skipped


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    terminal = config.pluginmanager.getplugin("terminalreporter")
    if terminal is not None and terminal.isatty and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Bar(terminal), "consilium-bar")
