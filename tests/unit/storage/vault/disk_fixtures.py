"""Fixtures and sample data that `test_disk.py` shares with other test modules."""

from __future__ import annotations

import hashlib


def digest_of(envelope: bytes) -> bytes:
    return hashlib.sha256(b"test envelope" + envelope).digest()


def entry(envelope: bytes) -> tuple[bytes, bytes]:
    return digest_of(envelope), envelope
