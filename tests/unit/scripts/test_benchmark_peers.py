"""The comparison with a peer, on a peer that only prints; and the figures of overload and of a long run."""

from __future__ import annotations

import json
import sys
from types import SimpleNamespace

import pytest

from consilium.contracts.people import identity
from consilium.ledger.crypto import SigningKey
from consilium.node.stores.disk import open_chain
from consilium.testkit.cluster.folder import cluster_genesis, create_cluster
from scripts.tooling.benchmark import (
    cometbft,
    command as bench_command,
    grown,
    overload,
    peers,
    probe,
    rounds,
    steady,
)
from scripts.tooling.benchmark.load import CompletedCall, Tally

DRIVER = f"""#!{sys.executable}
import json, os, sys
settings = [os.environ[name] for name in ("SIGNATURES", "STATE", "TX_BYTES", "INDEX", "APP_SYNC")]
assert settings == ["once", "plain", "327", "kv", "1"] and "MEMPOOL" not in os.environ
slow = os.environ["BATCH"] == "64" and sys.argv[2] == "32"
fresh = "total+batch" in open(os.path.join(os.path.dirname(sys.argv[0]), "load.go")).read()
latency = dict(p50=900 if slow else 80, p99=1_000 if slow else 150)
cpu_s = 0.001 if fresh else 0.0008 if slow else 0.01
print(json.dumps(dict(committed_tps=2_000 if slow else 50, cpu_s_per_tx=cpu_s, latency_ms=latency)))
"""


@pytest.fixture
def driver(tmp_path, monkeypatch):
    monkeypatch.setenv("MEMPOOL", "1")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(cometbft, "PEERS", tmp_path)
    monkeypatch.setattr(cometbft, "_go", lambda: str(tmp_path))
    path = tmp_path / cometbft.NAME / "run"
    path.parent.mkdir()
    path.with_name("load.go").write_text(f"keys := {cometbft.REPEATED_KEYS}")
    path.write_text(DRIVER)
    path.chmod(0o700)
    return path


def round_of(tps, node_us, p50_ms=1_000):
    return {
        "committed_tps": tps,
        "cpu_us_per_transaction": {
            "nodes": dict.fromkeys("abcd", node_us),
            "node_mean": node_us,
            "load_generator": 5,
        },
        "latency_ms": {"p50": p50_ms, "p99": 2 * p50_ms},
        "private_mib": {"a": 100},
        "refused": {},
        "verify_cpu_us": 75,
        "checks_per_transaction": {"commit": 1},
    }


def test_the_comparison_is_skipped_with_a_reason_if_cometbft_or_go_is_missing(
    driver, monkeypatch, capsys
) -> None:
    assert cometbft.missing() is None
    monkeypatch.setattr(cometbft, "_go", lambda: None)
    monkeypatch.setattr(sys, "argv", ["bench", "peers", "--json"])
    assert bench_command.main() == 0
    assert "Go is neither" in json.loads(capsys.readouterr().out)["left_out"]
    driver.unlink()
    assert "CONSILIUM_PEERS" in cometbft.missing()


@pytest.mark.integration
async def test_cpu_is_compared_under_full_load_and_latency_under_light_load(driver, monkeypatch) -> None:
    def measured(*, clients, fresh_keys=False, **_):
        if clients == 32:
            return round_of(3_000, 225 if fresh_keys else 150)
        return round_of(100, 3_000, p50_ms=20)

    async def run_loads(progress, loads, **_):
        return [measured(**load) for load in loads]

    monkeypatch.setattr(rounds, "run_loads", run_loads)
    found = await peers.run(bench_command.parse(["peers"]), lambda text: None)
    assert len(found["rounds"]) == 5
    assert found["median"]["fresh_keys_cpu_to_peer"] == pytest.approx(0.9)
    assert (found["median"]["cpu_to_peer"], found["median"]["p50_to_peer"]) == pytest.approx((0.75, 0.25))
    assert "0.75 of CometBFT's CPU time" in found["summary"]


@pytest.mark.parametrize(("tps", "failed"), [(0, 0), (3_000, 1)])
async def test_a_round_with_failed_or_no_transactions_raises_an_error(monkeypatch, tps, failed) -> None:
    async def run(options, progress):
        return {"rounds": [{**round_of(tps, 150), "failed": failed}]}

    monkeypatch.setattr(rounds, "run", run)
    with pytest.raises(RuntimeError, match="were committed"):
        await rounds.one_round(lambda text: None)


@pytest.mark.integration
async def test_a_failing_cometbft_driver_is_reported_with_its_output(driver) -> None:
    driver.write_text(f"#!{sys.executable}\nraise SystemExit('no free ports')\n")
    with pytest.raises(RuntimeError, match="no free ports"):
        await peers.run(bench_command.parse(["peers"]), lambda text: None)


async def test_the_fresh_keys_option_fails_if_the_cometbft_driver_cannot_be_patched(driver) -> None:
    driver.with_name("load.go").write_text("keys := other()")
    load = {"state": "plain", "seconds": 1, "warm_up": 1, "clients": 1, "batch": 1, "pool": 1}
    with pytest.raises(RuntimeError, match="does not create its keys"):
        await cometbft.measure(lambda text: None, fresh_keys=True, **load)


@pytest.mark.parametrize(
    ("peaks_mib", "added_keys", "expected"),
    [
        ([500, 900, 1_000, 980, 990, 1_020], 100, True),
        ([500, 900, 1_000, 980, 1_040, 990], 100, False),
        ([2_000, 2_000, 1_000, 1_000, 1_100, 1_100], 100, False),
        ([1_000] * 6, 10, None),
        ([1_000] * 2, 100, None),
        ([0] * 6, 100, None),
    ],
)
def test_a_memory_plateau_requires_stable_peaks_and_a_growing_state(peaks_mib, added_keys, expected) -> None:
    windows = [
        {"peak_private_mib": peak, "keys": 1_000 + number * added_keys}
        for number, peak in enumerate(peaks_mib)
    ]
    assert steady.plateau(windows)["plateau"] is expected


@pytest.mark.integration
def test_benchmark_keys_are_authorised_only_for_their_own_institution_on_every_node(tmp_path) -> None:
    nodes = create_cluster(tmp_path / "cluster", 2, ports=[7_001, 7_002, 7_003, 7_004])
    genesis = cluster_genesis(tmp_path / "cluster")
    keys = [SigningKey(bytes([number]) * 32) for number in range(2)]
    cluster = SimpleNamespace(
        nodes=nodes, genesis=genesis, institution=lambda index: nodes[index].institution()
    )
    grown.authorise_keys(cluster, [[key] for key in keys])
    sender = nodes[0].institution().identity
    for node in nodes:
        with open_chain(node.config()) as chain:
            found = [
                identity.key_standing(chain.state, sender, key.public, chain.tip.time_ms) for key in keys
            ]
        assert found == [None, "identity.key_not_authorised"]


async def test_the_overload_benchmark_sends_a_multiple_of_the_peak_rate_that_it_measured(monkeypatch) -> None:
    async def one_round(progress, *, rate=0, **_):
        return {**round_of(rate / 10 if rate else 2_000, 150), "answered_tps": rate * 0.75}

    monkeypatch.setattr(rounds, "one_round", one_round)
    found = await overload.run(bench_command.parse(["overload", "--times", "4"]), lambda text: None)
    assert (found["median"]["answered_to_peak"], found["median"]["goodput_to_peak"]) == (3, 0.4)


def test_a_window_counts_only_successfully_committed_transactions() -> None:
    begun = probe.ClusterSample(10.0, {0: 1.0, 1: 2.0}, {}, {}, {}, 0.0)
    ended = probe.ClusterSample(12.0, {0: 1.1, 1: 2.3}, {}, {0: 2**20, 1: 2**21}, {}, 0.0)
    tally = Tally([CompletedCall(10.0, 10.5, 110, 0), CompletedCall(11.0, 11.001, 0, 16)], failed=10)
    assert steady.figures(begun, ended, tally, 1_000) == {
        "keys": 1_300,
        "committed_tps": 50,
        "not_committed": 26,
        "latency_ms": {"p50": 500, "p99": 500},
        "node_cpu_us": pytest.approx(2_000),
        "private_mib": 2,
    }
