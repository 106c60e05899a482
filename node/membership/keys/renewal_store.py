"""The patients' key renewals that have been prepared and not yet finished.

A renewal is stored before the ledger learns its public keys, and deleted once the custodians have their shares. For a
patient who holds their own wallet, it contains no secret, only shares that are encrypted to the custodians.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.client.wallet import KeptCompartment, Signing, Wallet
from consilium.client.wallet.generations import Generations
from consilium.contracts.network.renewal import NextEpoch
from consilium.database.connection import Database
from consilium.database.schema import StoreSchema, patient_column
from consilium.ledger.crypto import SEED_BYTES, Tag

_SIGNING: Final = Tag("consilium/renewed-signing/1")

SCHEMA: Final = StoreSchema("renewals")
PENDING: Final = SCHEMA.table(
    "pending",
    patient_column(primary_key=True),
    sa.Column("renewal", sa.LargeBinary, nullable=False),
)


class NewKeys(msgspec.Struct, frozen=True):
    """The secrets that a managed wallet gains. `received` is the encoded wallet, if it comes from a handover."""

    signing_seed: bytes
    generation_seed: bytes
    compartments: list[KeptCompartment]
    received: bytes | None = None

    @classmethod
    def generate(cls, compartments: list[KeptCompartment], received: bytes | None = None) -> NewKeys:
        """Generate keys. The signing key derives from the generation's seed, so that `signers` can find it later."""
        seed = secrets.token_bytes(SEED_BYTES)
        return cls(_SIGNING.digest(seed), seed, compartments, received)

    def __repr__(self) -> str:
        return "NewKeys(…)"

    def added_to(self, wallet: Wallet) -> Wallet:
        """Return a copy of the wallet with these keys. This is idempotent."""
        seeds = wallet.generations.seeds
        if self.generation_seed in seeds:
            return wallet
        renewed_wallet = wallet.with_signing(Signing(self.signing_seed, None, None)).keeping(
            *self.compartments
        )
        return renewed_wallet.with_generations(Generations((*seeds, self.generation_seed)))


def signers(wallet: Wallet) -> Iterator[Wallet]:
    """Yield a managed wallet, and then its copies that sign with the keys from before each renewal.

    If a recovery of the network has discarded a renewal, the ledger accepts only one of those earlier keys.
    """
    yield wallet
    for seed in (*map(_SIGNING.digest, reversed(wallet.generations.seeds[:-1])), None):
        yield wallet.with_signing(Signing(seed, None, None))


class PendingRenewal(msgspec.Struct, frozen=True):
    """One patient's new epochs, which replace those whose secrets `institution` held.

    `shares` has a list for each epoch, in the order of its custodians. `keys` is None unless the wallet is managed.
    """

    patient: bytes
    institution: bytes
    epochs: list[NextEpoch]
    shares: list[tuple[bytes, ...]]
    keys: NewKeys | None


class RenewalStore:
    """The pending renewals in the institution's database. Methods block and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    def all(self) -> Iterator[PendingRenewal]:
        """Yield the pending renewals. Each is a read of its own, so the caller may write in between."""
        query, cursor = PENDING.select().order_by(PENDING.c.patient).limit(1), b""
        while True:
            with self._database.read() as transaction:
                row = transaction.execute(query.where(PENDING.c.patient > cursor)).first()
                if row is None:
                    return
                renewal = transaction.unpack(row.renewal, PendingRenewal)
            yield renewal
            cursor = row.patient

    def add(self, renewal: PendingRenewal) -> bool:
        """Store a renewal. Return False if its patient already has one, which must finish first, or is erased."""
        patient_ref = self._database.patient_ref(renewal.patient)
        with self._database.write() as transaction:
            row = {"patient": patient_ref, "renewal": transaction.pack(patient_ref, renewal)}
            return transaction.admits(PENDING, patient_ref) and transaction.insert_new(PENDING, row) == 1

    def remove(self, patient: bytes) -> None:
        """Delete a patient's renewal."""
        with self._database.write() as transaction:
            transaction.execute(
                PENDING.delete().where(PENDING.c.patient == self._database.patient_ref(patient))
            )
