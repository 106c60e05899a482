"""A network in memory with a study: North and South have patients, West asks."""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from consilium.applications.questions import client
from consilium.applications.questions.client.queries import Table
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.model import design
from consilium.applications.questions.model.rows import Row, row
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.memory.network import MemoryNetwork, network

COLUMNS = {
    "sex": {"values": ["female", "male"]},
    "age": {"from": 0, "to": 120},
    "diagnoses": {"several": True},
}
LIST: dict[str, Any] = {
    "title": "Asthma",
    "smallest": 3,
    "columns": COLUMNS,
    "questions": [
        {"count": {"diagnoses": "asthma"}},
        {"histogram": "sex"},
        {"mean": "age", "where": {"diagnoses": "asthma"}},
    ],
}


def raw(said: object) -> bytes:
    return json.dumps(said).encode()


@dataclass
class Study:
    """`people` has the rows of each institution's patients, of whom all permitted research."""

    care: MemoryNetwork
    folder: Path
    people: dict[bytes, list[Row]] = field(default_factory=lambda: defaultdict(list))
    sessions: dict[bytes, Session] = field(default_factory=dict)
    consents: dict[bytes, bytes] = field(default_factory=dict)

    async def patients(self, hospital: Session, said: Sequence[dict[str, Any]]) -> None:
        has = design.design_of({"columns": COLUMNS})
        wallets = [Wallet.create("somebody", "patient") for _ in said]
        await asyncio.gather(*(records.enrol(hospital, "patient", wallet) for wallet in wallets))
        await self.care.tick()

        async def permit_research(wallet: Wallet) -> None:
            session = self.sessions[wallet.identity] = self.care.session(wallet)
            await records.open_compartments(session, wallet, self.care.north.identity, lambda _: None)
            self.consents[wallet.identity], _ = await consent.grant(
                session, hospital.identity, ["HRESCH"], not_after_ms=consent.FOREVER
            )

        await asyncio.gather(*map(permit_research, wallets))
        self.people[hospital.identity] += [
            row(has, wallet.identity, values) for wallet, values in zip(wallets, said, strict=True)
        ]
        await self.care.tick()

    async def withdraw(self, patient: bytes) -> None:
        await consent.revoke(self.sessions[patient], self.consents[patient])
        await self.care.tick()

    def shelf(self, hospital: Session) -> AnswerStore:
        return AnswerStore(self.folder / hospital.identity.hex())

    def rows(self, hospital: Session) -> list[Row]:
        return self.people[hospital.identity]

    async def open(self, hospital: Session, name: str = "Asthma", said: object = LIST, **more: Any) -> Table:
        listed = await client.publish(self.care.west, raw(said))
        until_ms = await hospital.tip_ms() + 90 * DAY_MS
        return await client.open(
            hospital, name, listed, until_ms, self.rows(hospital), self.shelf(hospital), **more
        )

    async def commit(self, hospital: Session, inquiry: bytes) -> client.Counting | None:
        return await client.commit(hospital, inquiry, self.rows(hospital), self.shelf(hospital))

    async def reveal(self, hospital: Session, inquiry: bytes) -> None:
        await client.reveal(hospital, inquiry, self.shelf(hospital))


def asthma(women: int, men: int, age: int = 40) -> list[dict[str, Any]]:
    """So many persons, one year apart."""
    return [
        {"sex": "Female" if place < women else "male", "age": age + place, "diagnoses": "Asthma|hay fever"}
        for place in range(women + men)
    ]


@asynccontextmanager
async def study(
    folder: Path, north: tuple[int, int] = (4, 3), south: tuple[int, int] = (3, 5)
) -> AsyncIterator[Study]:
    async with network() as care:
        made = Study(care, folder)
        await made.patients(care.north, asthma(*north))
        await made.patients(care.south, asthma(*south, age=60))
        yield made
