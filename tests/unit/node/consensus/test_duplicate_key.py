"""Connections that are taken again and again point to a twin; a bad line does not."""

from __future__ import annotations

from consilium.node.consensus.duplicate_key import PER_PEER_MIN, WINDOW_CHECKS, DuplicateKeyWatch

PEERS = 4


def test_a_duplicate_node_is_detected_but_an_unreliable_link_is_not() -> None:
    watch = DuplicateKeyWatch()
    bad_line = (PER_PEER_MIN - 1) * PEERS
    for displaced in (0, 0, bad_line // 2, bad_line):
        watch.check(displaced, PEERS)
        assert watch.warning == ""
    watch.check(bad_line + PEERS, PEERS)
    assert "this node's key" in watch.warning
    for _ in range(WINDOW_CHECKS):
        watch.check(bad_line + PEERS, PEERS)
    assert watch.warning == ""
