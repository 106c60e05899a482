from __future__ import annotations

from types import SimpleNamespace

from structlog.testing import capture_logs

from consilium.node.consensus.quorum_watch import WARNING_DELAY_S, QuorumWatch


def test_the_watch_reports_missing_validators_and_when_a_quorum_is_reached() -> None:
    reachable, now_s = [1], [0.0]
    validators = SimpleNamespace(validators=[0] * 4, quorum=3)
    watch = QuorumWatch(lambda: reachable[0], lambda: "north and south", lambda: validators, lambda: now_s[0])  # type: ignore[arg-type]
    with capture_logs() as lines:
        watch.check()
        assert not lines  # nodes that start together find each other in a moment
        for now_s[0], reachable[0] in ((WARNING_DELAY_S, 1), (10, 1), (11, 2), (12, 3), (13, 4)):
            watch.check()
    assert [(line["event"], line["reachable"], line["needed"]) for line in lines] == [
        ("node.waiting", 1, 3),
        ("node.waiting", 2, 3),
        ("node.deciding", 3, 3),
    ]
