"""The vault's disk fails, and whoever asked is told; the node is not."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

import pytest

from consilium.ledger.errors import Refused, StoreFailed
from consilium.storage.kv import MemoryKV
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.isolated import IsolatedStore


class Failing(MemoryKV):
    """A store whose disk refuses everything, once it is told to."""

    code = ""

    def _fail(self) -> None:
        if self.code:
            raise StoreFailed(self.code, "the store in data/vault failed")

    def get(self, key: bytes) -> bytes | None:
        self._fail()
        return super().get(key)

    def iterate(self, *arguments: object, **named: object) -> Iterator[tuple[bytes, bytes]]:
        self._fail()
        return super().iterate(*arguments, **named)  # type: ignore[arg-type]

    def write(self, *arguments: object, **named: object) -> None:
        self._fail()
        super().write(*arguments, **named)  # type: ignore[arg-type]


def test_a_disk_failure_is_reported_as_vault_unavailable_with_its_cause() -> None:
    store = Failing()
    isolated = IsolatedStore(store)
    vault = Vault(isolated, lambda envelope: hashlib.sha256(envelope).digest(), create=True)
    digest = hashlib.sha256(b"an envelope").digest()
    vault.put_many([(digest, b"an envelope")])
    assert isolated.failure == ""
    store.code = "store.full"
    for act in (
        lambda: vault.put_many([(digest, b"an envelope")]),
        lambda: vault.get(digest),
        vault.digests,
        lambda: vault.erase([digest]),
    ):
        with pytest.raises(Refused, match=r"store\.full") as refused:
            act()
        assert refused.value.code == "vault.unavailable"
    assert isolated.failure.startswith("store.full: ")
    store.code = ""
    assert vault.get(digest) == b"an envelope"
