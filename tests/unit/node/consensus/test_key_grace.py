"""A replaced key may fetch the block that says so, and is then gone; a removed one is gone at once."""

from __future__ import annotations

from consilium.ledger.state import MemoryState
from consilium.node.consensus import key_grace
from consilium.node.consensus.key_grace import GRACE_PERIOD_S, ReplacedKeyGrace
from consilium.p2p.mesh import Address

THERE = Address("127.0.0.1", 1)


def test_a_replaced_key_has_a_grace_period_but_a_removed_key_does_not(monkeypatch) -> None:
    monkeypatch.setattr(key_grace, "newest_key", lambda state, key: b"new" if key == b"old" else key)
    keys, now = ReplacedKeyGrace([b"old", b"removed", b"other"]), {b"new": THERE, b"other": THERE}
    for now_s in (100, 99 + GRACE_PERIOD_S):
        assert keys.admitted_peers(now, MemoryState(), now_s) == {**now, b"old": None}
        assert not keys.is_due(now_s)
    assert keys.is_due(100 + GRACE_PERIOD_S)
    assert keys.admitted_peers(now, MemoryState(), 100 + GRACE_PERIOD_S) == now
    assert not keys.is_due(1_000)
