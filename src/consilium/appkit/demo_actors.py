"""The invented people that application demos share, and temporary stores for the demos' institutions."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet

PATIENT: Final = "Ada Example"
SECOND_PATIENT: Final = "Ben Example"
DOCTOR: Final = "Dr Lee"


def acting_as(institution: Session, wallet: Wallet) -> Session:
    """Return a session that signs with this wallet and uses the institution's node and clock."""
    return Session(institution.rpc, institution.genesis, wallet, clock_ms=lambda: institution.clock_ms)


def visitor(institution: Session) -> Session:
    """Return a session for a person without an account who connects to the institution's node."""
    return acting_as(institution, Wallet.create("visitor"))


async def patient(institution: Session, name: str = PATIENT) -> Session:
    """Enrol a patient at the institution, open the patient's compartments, and return the patient's session."""
    wallet = Wallet.create(name, "patient")
    await records.enrol(institution, "patient", wallet)
    patient_session = acting_as(institution, wallet)
    updated_wallet = await records.open_compartments(
        patient_session, wallet, institution.identity, lambda _: None
    )
    return acting_as(institution, updated_wallet)


async def practitioner(institution: Session, name: str = DOCTOR) -> Wallet:
    """Enrol a practitioner at the institution, and return the practitioner's wallet."""
    wallet = Wallet.create(name, "practitioner")
    await records.enrol(institution, "practitioner", wallet)
    return wallet


@asynccontextmanager
async def temporary_stores[Store](
    open_store: Callable[[Path], AbstractAsyncContextManager[Store]], count: int
) -> AsyncIterator[list[Store]]:
    """Open `count` empty stores, each in its own file. Close and delete them afterwards."""
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        yield [await stack.enter_async_context(open_store(folder / f"{index}.db")) for index in range(count)]
