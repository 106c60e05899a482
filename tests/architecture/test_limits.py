"""Limits that two floors have to state apart, because neither may know the other, are the same."""

from __future__ import annotations

from consilium.client.crypto import envelope, sharing
from consilium.contracts.records import records
from consilium.storage.vault import port


def test_encryption_and_storage_have_the_same_envelope_size_limit() -> None:
    assert envelope.ENVELOPE_BYTES_MAX == port.ENVELOPE_BYTES_MAX


def test_secret_sharing_and_the_ledger_have_the_same_custodian_limit() -> None:
    assert sharing.CUSTODIANS_MAX == records.CUSTODIANS_MAX
