"""Destroy the export files that an earlier release left behind."""

from __future__ import annotations

from pathlib import Path

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction
from consilium.gateway.shared.legacy import endpoint_paths, require_stopped


def paths(config: Config) -> list[Path]:
    """Return the folder that may exist."""
    return endpoint_paths(config, "exports")


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import nothing. The jobs of these files ended with their process, and that release deleted them at its start."""
    require_stopped(path)
