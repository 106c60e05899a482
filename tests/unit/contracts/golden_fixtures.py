"""Fixtures and sample data that `test_golden.py` shares with other test modules."""

from __future__ import annotations

from pathlib import Path

from consilium.appkit import plugins

PROJECT = Path(__file__).resolve().parents[3]
FOLDER = PROJECT / "tests" / "golden" / "contracts"


def file_of(operation: str) -> Path:
    """An application's golden files stand with it."""
    name = operation.partition(".")[0]
    folder = (
        PROJECT / "src/consilium/applications" / name / "tests/golden" if name in plugins.names() else FOLDER
    )
    return folder / f"{operation}.json"
