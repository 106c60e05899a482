"""Secrets for the ledger values that an institution derives from one patient's data (docs/adr/0234).

A patient's secret derives from the institution's wallet and from the patient's key in the database. An erasure destroys
that key, so afterwards even a thief of the wallet cannot test a guess against those values.

A request may describe a patient without naming the account, as a prescription with only a name does. The table
therefore finds a secret by the *labels*, such as names, with which it has been used.
"""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from typing import Final

import sqlalchemy as sa

from consilium.client.wallet.generations import derive_secret
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column

PATIENTS_PER_LABEL_MAX: Final = 32
RECORD_IDS: Final = "record id"
"""The purpose of the secret from which records' ids derive."""

SCHEMA: Final = StoreSchema("patient_secrets")
LABELS: Final = SCHEMA.table(
    "labels",
    sa.Column("label", sa.LargeBinary, primary_key=True),  # a keyed hash
    patient_column(primary_key=True),
    sa.Column("secret", sa.LargeBinary, nullable=False),  # encrypted
    sa.Index("ix_patient_secrets_labels_owner", "patient"),
    retainable=False,
)


def derive(transaction: DatabaseTransaction, purpose: str, account: bytes) -> bytes:
    """Return a patient's 32-byte secret for one purpose. Raises Refused `database.erased`."""
    database = transaction.database
    patient = database.patient_ref(account)
    transaction.require_admitted(LABELS, [patient])
    return hmac.digest(_wallet_secret(database, purpose), database.keys.require(patient).secret, "sha256")


def existing(database: Database, purpose: str, account: bytes) -> bytes | None:
    """Return the result of `derive` if the patient has a key, and otherwise None."""
    key = database.keys.of_patient(database.patient_ref(account))
    return None if key is None else hmac.digest(_wallet_secret(database, purpose), key.secret, "sha256")


def find(
    transaction: DatabaseTransaction, purpose: str, labels: Sequence[bytes], account: bytes | None
) -> list[bytes]:
    """Return the secrets that have been used with any of these labels.

    If `account` is given, its secret comes first, and the labels find it from now on. That needs a write transaction.
    Each patient has a secret for every generation of the wallet, with the current one first, so a replacement of stolen
    keys protects later values. Raises Refused `database.erased`.
    """
    label_secret = _wallet_secret(transaction.database, f"{purpose}/label")
    label_hashes = [
        transaction.database.lookup("patient_secrets.label", label_secret, label) for label in labels
    ]
    secrets = [] if account is None else [derive(transaction, purpose, account)]
    for label_hash in label_hashes:
        if account is not None:
            patient = transaction.database.patient_ref(account)
            row = {
                "label": label_hash,
                "patient": patient,
                "secret": transaction.encrypt(patient, secrets[0]),
            }
            transaction.insert_new(LABELS, row)
        query = LABELS.select().where(LABELS.c.label == label_hash).order_by(LABELS.c.patient)
        rows = transaction.execute(query.limit(PATIENTS_PER_LABEL_MAX)).all()
        secrets += [transaction.decrypt(stored_row.secret) for stored_row in rows]
    wallet = transaction.database.wallet
    generation_secrets = [b""] if wallet is None else wallet.secrets_for("patient secrets")
    return [
        hmac.digest(generation_secret, secret, "sha256")
        for secret in dict.fromkeys(secrets)
        for generation_secret in generation_secrets
    ]


def _wallet_secret(database: Database, purpose: str) -> bytes:
    """Return the wallet's part of a secret. A database that a key file opens relies on its own keys alone."""
    return derive_secret(b"" if database.wallet is None else database.wallet.root, f"patient/{purpose}")
