"""Destroy the export files that an earlier release left behind."""

from __future__ import annotations

from pathlib import Path

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction
from consilium.gateway.shared.state.legacy import endpoint_paths, require_stopped


def paths(config: Config) -> list[Path]:
    """Return the path of the legacy export folder, which may not exist."""
    return endpoint_paths(config, "exports")


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Check that the old gateway has stopped, and import nothing.

    The jobs that wrote these files ended with their process, and the earlier release deleted such files at startup.
    """
    require_stopped(path)
