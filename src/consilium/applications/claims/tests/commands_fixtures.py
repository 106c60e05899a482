"""Fixtures and sample data that `test_commands.py` shares with other test modules."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from typer import Typer

from consilium.appkit.cli import signing
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.claims.cli import patient, payer as commands_payer, provider, queries
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.tests.resources import Json, raw
from consilium.applications.claims.tests.town import BOOKS, Town, town
from consilium.testkit.memory.cached_node import CachedNode
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.network import MemoryNetwork

IDS = tuple(wallet_of(f"institution {place}").identity for place in range(3))
PETRA = wallet_of("petra").identity.hex()
LOOKING, PATIENT = queries.app, patient.app
PAYER, PROVIDER = commands_payer.app, provider.app
NOW = [START_MS]
"""By that clock, when a command begins."""
Act = Callable[[Town], Awaitable[object]]


def known_card(payer: bytes) -> Card:
    """Each payer has one card to give, so that a test knows it."""
    secret = hashlib.sha256(payer).digest()[:16]
    return Card(payer, bytes([secret[0] | 0x80, *secret[1:]]))


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "a sentence of words")
    monkeypatch.setattr(signing, "wall_ms", lambda: NOW[0])  # the network in memory has a clock of its own
    monkeypatch.setattr(cards, "new", known_card)
    monkeypatch.chdir(tmp_path)


class Institution(CachedNode):
    """The node of one of them. Each command finds the town as these acts leave it.

    Acts that are defined at module level run only once in a process, so they must not depend on a test.
    """

    def __init__(self, place: int, *acts: Act) -> None:
        self.place = place

        async def prepare(care: MemoryNetwork) -> None:
            async with town(Path(), care) as there:
                for act in acts:
                    await act(there)

        is_shared = all("<locals>" not in act.__qualname__ for act in acts)
        super().__init__(prepare, ("claims", *acts) if is_shared else None, "*.sqlite*")

    @asynccontextmanager
    async def _prepared_network(self) -> AsyncIterator[MemoryNetwork]:
        async with super()._prepared_network() as memory_network:
            NOW[0] = memory_network.node.clock.now_ms()
            yield memory_network

    def institution(self) -> Any:
        return wallet_of(f"institution {self.place}")

    def type(self, app: Typer, *arguments: str, status: int = 0) -> Any:
        """What a command answers that opens the institution's book."""
        return self.run(app, *arguments, "--book", BOOKS[self.place], status=status)

    def refuses(self, code: str, app: Typer, *arguments: str, status: int = 1) -> str:
        """Why it is refused."""
        error = self.type(app, *arguments, status=status)["error"]
        assert (error["code"], bool(error["remedy"])) == (code, True), error
        return str(error["detail"])


def write(name: str, value: Json | bytes) -> str:
    Path(name).write_bytes(value if isinstance(value, bytes) else raw(value))
    return name
