"""Fixtures and sample data that `test_eraser.py` shares with other test modules."""

from __future__ import annotations

from consilium.client.crypto.envelope import envelope_digest
from consilium.contracts.erasure import erasure_types
from tests.unit.node.custody.replication_fixtures import ERASURE, PATIENT


def of_record(number: int, envelope: bytes) -> erasure_types.Erased:
    identifier = number.to_bytes(16, "big")
    return erasure_types.Erased(ERASURE, PATIENT, [identifier], [envelope_digest(envelope)], None, None)


def of_patient() -> erasure_types.Erased:
    return erasure_types.Erased(ERASURE, PATIENT, None, [], None, None)
