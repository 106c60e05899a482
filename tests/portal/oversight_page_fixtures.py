"""Fixtures and sample data that `test_oversight_page.py` shares with other test modules."""

from __future__ import annotations

from pathlib import Path

from tests.portal.visitor import Visitor


async def drop(visitor: Visitor, folder: Path, files: dict[str, bytes]) -> None:
    """Onto the page of proofs."""
    for name, raw in files.items():
        (folder / name).write_bytes(raw)
    await visitor.page.get_by_label("Drop files here").set_input_files([folder / name for name in files])
