"""Connections that are taken again and again point to a twin; a bad line does not."""

from __future__ import annotations

from consilium.node.consensus.duplicate_key import PER_PEER_MIN, WITHIN_LOOKS, DuplicateKeyWatch

PEERS = 4


def test_a_twin_shows_and_a_bad_line_does_not() -> None:
    watch = DuplicateKeyWatch()
    bad_line = (PER_PEER_MIN - 1) * PEERS
    for displaced in (0, 0, bad_line // 2, bad_line):
        watch.look(displaced, PEERS)
        assert watch.told == ""
    watch.look(bad_line + PEERS, PEERS)
    assert "this node's key" in watch.told
    for _ in range(WITHIN_LOOKS):
        watch.look(bad_line + PEERS, PEERS)
    assert watch.told == ""
