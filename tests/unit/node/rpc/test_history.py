"""The node's history is bounded, and merging its samples hides no outage."""

from pathlib import Path

from consilium.node.rpc.history import POINTS_MAX, SAMPLES_MAX, HistoryFile, StatusHistory, points_of


def status(peer_height: int = 10, connected: bool = True, short: int = 0) -> dict[str, object]:
    return {
        "height": 10,
        "tip_time_ms": 0,
        "mempool": {"transactions": 0},
        "replication": {"under_replicated": short},
        "validators": [
            {"key": "own", "connected": True, "height": 10},
            {"key": "peer", "connected": connected, "height": peer_height},
        ],
    }


def test_lag_is_measured_from_the_highest_connected_validator() -> None:
    history = StatusHistory()
    for time_ms, one in enumerate([status(7), status(12), status(99, connected=False), status(0)]):
        history.record(time_ms, one)
    assert [one.lags for one in history.since(0)] == [(0, 3), (2, 0), (0, None), (0, None)]


def test_the_history_is_bounded_and_keeps_a_short_outage() -> None:
    history = StatusHistory()
    for time_ms in range(SAMPLES_MAX + 100):
        history.record(time_ms, status(connected=False, short=5) if time_ms == 5_000 else status())
    history.record(50, status())
    samples = history.since(0)
    assert (len(samples), samples[0].time_ms, samples[-1].time_ms) == (SAMPLES_MAX, 100, SAMPLES_MAX + 99)
    points = points_of(samples)
    assert len(points) == POINTS_MAX
    (outage,) = [one for one in points if one["lags"]["peer"] is None]
    assert (outage["connected"], outage["under_replicated"]) == (1, 5)
    assert points_of(history.since(10**6)) == []


def test_the_history_survives_a_crash_and_marks_the_gap(tmp_path: Path) -> None:
    path, before = tmp_path / "history", StatusHistory()
    file = HistoryFile(path)
    assert file.load() == []
    for time_ms in (0, 10_000, 20_000):
        before.record(time_ms, status(7))
        file.save(before.since(0))
    path.write_bytes(path.read_bytes() + b"[30000,1")

    file, after = HistoryFile(path), StatusHistory()
    after.restore(file.load(), 90_000)
    assert after.since(0) == before.since(0)
    for time_ms in (90_000, 100_000):
        after.record(time_ms, status())
        file.save(after.since(0))
    assert HistoryFile(path).load() == after.since(0)
    assert [one["follows_gap"] for one in points_of(after.since(0))] == [False, False, False, True, False]

    set_back = StatusHistory()
    set_back.restore(HistoryFile(path).load(), 15_000)
    assert [one.time_ms for one in set_back.since(0)] == [0, 10_000]
