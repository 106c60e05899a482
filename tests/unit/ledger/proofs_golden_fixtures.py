"""Fixtures and sample data that `test_proofs_golden.py` shares with other test modules."""

from __future__ import annotations


class Nodes:
    def __init__(self) -> None:
        self.branches: dict[bytes, bytes | None] = {}
        self.buckets: dict[bytes, bytes | None] = {}

    def branch(self, key: bytes) -> bytes:
        return self.branches[key] or b""

    def bucket(self, key: bytes) -> bytes:
        return self.buckets[key] or b""
