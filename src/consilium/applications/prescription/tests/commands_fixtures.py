"""Fixtures and sample data that `test_commands.py` shares with other test modules."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.cli import signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.prescription import client
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.tests.client_fixtures import Town
from consilium.client import wallet as wallets
from consilium.client.operations.records import records
from consilium.client.wallet import Cost, Wallet
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import DAY_MS, MemoryNetwork, later

PASSPHRASE = "a sentence of words"
SLIP = slips.Slip(bytes(range(16)))
LINDEN = ("--wallet", "linden.wallet", "--slips", "linden")
AMOXICILLIN = ("--medicine", "Amoxicillin 500 mg", "--amount", "20 capsules", "--for", "Ada Example")


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    monkeypatch.setattr(slips, "new", lambda: slips.Slip(SLIP.secret))
    monkeypatch.setattr(signing, "wall_ms", lambda: START_MS)  # the network in memory has a clock of its own
    monkeypatch.chdir(tmp_path)
    for number, name in enumerate(("clinic", "linden", "harbour")):
        wallets.save(
            wallet_of(f"institution {number}"), Path(f"{name}.wallet"), PASSPHRASE, Cost(1, 8 * 1024)
        )
    wallets.save(Wallet.create("petra", "patient"), Path("petra.wallet"), PASSPHRASE, Cost(1, 8 * 1024))
    wallets.save(wallet_of("lee"), Path("lee.wallet"), PASSPHRASE, Cost(1, 8 * 1024))


def node(*acts: Any) -> MemoryNode:
    """A town in which this happened before the command."""

    async def prepare(care: MemoryNetwork) -> None:
        lee, end_ms = wallet_of("lee"), later(care, 365 * DAY_MS)
        await records.enrol(care.north, "practitioner", lee)
        for who in (care.north.identity, lee.identity):
            await client.accredit(care.west, who, "prescribe", end_ms)
        for who in (care.south.identity, care.west.identity):
            await client.accredit(care.north, who, "dispense", end_ms)
        here = Town(care, lee)
        for act in acts:
            await act(here)

    return MemoryNode(prepare)


async def issued(here: Town) -> None:
    await here.issue()
