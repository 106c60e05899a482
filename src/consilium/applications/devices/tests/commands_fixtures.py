"""Fixtures and sample data that `test_commands.py` shares with other test modules."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.appkit.cli import signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.devices.tests.home import MINUTE_MS
from consilium.testkit.memory.chain import START_MS, wallet_of

PETRA = wallet_of("petra").identity.hex()


@pytest.fixture(autouse=True)
def here(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    monkeypatch.setenv("TZ", "UTC")
    monkeypatch.setattr(
        signing, "wall_ms", lambda: START_MS + MINUTE_MS
    )  # the network has a clock of its own
    monkeypatch.chdir(tmp_path)
