"""The Prometheus metrics that every long-running process exports: its resource use and its build."""

from __future__ import annotations

import platform
from typing import Final

from prometheus_client import CollectorRegistry, Gauge, ProcessCollector

from consilium import __version__

BUILD_INFO_HELP: Final = "Always 1. The labels `version` and `python` identify the running program."


def add_process_metrics(registry: CollectorRegistry) -> None:
    """Register `consilium_build_info` and, on Linux, the standard `process_*` series."""
    ProcessCollector(registry=registry)
    build = Gauge("consilium_build_info", BUILD_INFO_HELP, ["version", "python"], registry=registry)
    build.labels(__version__, platform.python_version()).set(1)
