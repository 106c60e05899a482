"""Measure the speed of the product: `scripts/bench cluster --rounds 5 --seconds 10`.

Each figure is reported with a baseline of the machine from the same run. docs/performance.md explains the figures.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections.abc import Sequence
from pathlib import Path

from scripts.tooling.benchmark import (
    access,
    advice,
    bulk,
    capacity,
    claims,
    cometbft,
    delays,
    devices,
    discovery,
    feed,
    fhir,
    fhir_growth,
    fhir_isolation,
    fhir_load,
    fhir_peers,
    figures,
    files,
    gateways,
    genomes,
    growth,
    imaging,
    inbox,
    journal,
    long_queue,
    matching,
    observers,
    opening,
    overload,
    patients,
    peers,
    peers_versions,
    portal,
    postgresql,
    region,
    repair,
    report,
    rounds,
    rpc,
    state,
    steady,
    steps,
    sync,
    written,
)
from scripts.tooling.benchmark.checkouts import checkout_option

POSITIVE_OPTIONS = (
    "times",
    "nodes",
    "rounds",
    "claims",
    "calls",
    "clients",
    "batch",
    "operations",
    "transactions",
    "blocks",
    "patients",
    "records",
    "charts",
    "devices",
    "messages",
    "minutes",
    "resources",
    "lines",
    "repeats",
    "megabytes",
    "workers",
    "chart_records",
)
"""Options that must be at least 1."""
INTERRUPTED = 130


def parse(arguments: Sequence[str] | None = None) -> argparse.Namespace:
    """Parse the options of every command except `state`. Raises SystemExit for invalid options or `--help`."""
    parser = argparse.ArgumentParser(prog="scripts/bench", description=__doc__.splitlines()[0])
    commands = parser.add_subparsers(
        dest="command",
        required=True,
        metavar="figures|feed|capacity|cluster|peers|overload|steady|steps|rpc|access|bulk|fhir|files|repair|portal|sync|observers|devices|genomes|claims|advice|journal|patients|growth|region|inbox|imaging|opening|matching|discovery|queue|state",
    )
    figures.add_options(
        commands.add_parser("figures", help="measure and write the tables of docs/performance.md")
    )
    feed.add_options(
        commands.add_parser("feed", help="a hospital's HL7 v2 feed, against the previous release")
    )
    capacity.add_options(
        commands.add_parser("capacity", help="the HL7 v2 results a second that one member sustains")
    )
    rounds.add_options(
        commands.add_parser("cluster", help="a cluster under load: throughput, latency, CPU, memory")
    )
    _add_peers_options(commands.add_parser("peers", help="CPU time, compared with CometBFT or HAPI FHIR"))
    _add_overload_options(
        commands.add_parser("overload", help="throughput under several times the peak load")
    )
    _add_steady_options(
        commands.add_parser("steady", help="whether memory reaches a plateau while the state grows")
    )
    _add_steps_options(commands.add_parser("steps", help="CPU time of each stage of transaction processing"))
    _add_rpc_options(
        commands.add_parser("rpc", help="reading: status, state with proof, receipts, decisions")
    )
    _add_access_options(
        commands.add_parser("access", help="from a request to plaintext: decisions, releases, the log")
    )
    bulk.options(commands.add_parser("bulk", help="loading many patients with `records import`"))
    _add_fhir_options(commands.add_parser("fhir", help="the FHIR endpoint, compared with a reference server"))
    _add_files_options(
        commands.add_parser("files", help="one large file, killed half-way: time and peak memory")
    )
    repair.options(commands.add_parser("repair", help="refilling a wiped vault, and verifying a full one"))
    _add_portal_options(commands.add_parser("portal", help="page load times in the portal"))
    _add_sync_options(
        commands.add_parser("sync", help="catching up: by blocks, and by a snapshot of the state")
    )
    _add_observers_options(
        commands.add_parser("observers", help="what observers cost the validators that they follow")
    )
    devices.options(commands.add_parser("devices", help="many home devices, with realistic faults"))
    genomes.options(commands.add_parser("genomes", help="a whole-genome VCF: time and peak memory"))
    claims.options(commands.add_parser("claims", help="one large X12 file of claims, sent over HTTP"))
    advice.options(commands.add_parser("advice", help="decision support on an open chart"))
    journal.options(
        commands.add_parser("journal", help="what the backup journal adds to claims and readings")
    )
    patients.options(commands.add_parser("patients", help="a million patients, compared with a thousand"))
    growth.add_options(commands.add_parser("growth", help="what requests cost with ten times the data"))
    region.add_options(commands.add_parser("region", help="a region of 50,000 patients, compared with 500"))
    inbox.add_options(commands.add_parser("inbox", help="from an HL7 v2 result to another hospital's inbox"))
    imaging.add_options(
        commands.add_parser("imaging", help="a large study and file between gateways, and Orthanc")
    )
    opening.add_options(
        commands.add_parser("opening", help="loading and opening a long chart, against the previous release")
    )
    matching.add_options(
        commands.add_parser("matching", help="linked patients and false links, compared with Splink")
    )
    discovery.add_options(
        commands.add_parser("discovery", help="from an admission to the outside allergy, in a growing index")
    )
    long_queue.add_options(
        commands.add_parser("queue", help="searches and charts while 100,000 records wait for the ledger")
    )
    # This command parses its own options; see `main`.
    commands.add_parser("state", help="the state trie with its store, without a network", add_help=False)
    for name in commands.choices.keys() - {"figures"}:
        commands.choices[name].add_argument("--json", action="store_true", help="print one JSON object")
    options = parser.parse_args(arguments)
    if options.command == "peers" and options.rounds is None:
        options.rounds = fhir_peers.ROUNDS if options.fhir else peers.ROUNDS
    if not 0 < getattr(options, "scale", 1) <= 1:
        commands.choices[options.command].error("--scale: more than 0, and at most 1")
    for name in POSITIVE_OPTIONS:
        if getattr(options, name, None) is not None and getattr(options, name) < 1:
            commands.choices[options.command].error(f"--{name}: at least 1")
    if getattr(options, "seconds", 1) <= 0:
        commands.choices[options.command].error("--seconds: more than 0")
    for name in ("rate", "prefilled", "trie_cache", "warm_ups"):
        if getattr(options, name, 0) < 0:
            commands.choices[options.command].error(f"--{name.replace('_', '-')}: at least 0")
    if options.command == "cluster" and not 0 <= options.dead < options.nodes:
        commands.choices["cluster"].error(f"--dead: 0 to {options.nodes - 1}, which is one less than --nodes")
    return options


def _add_peers_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--rounds", type=int, help="rounds, each measuring both systems (default 5, or 1 with --fhir)")
    add("--seconds", type=float, default=5.0, help="length of a window under full load (default 5)")
    add("--clients", type=int, default=32, help="concurrent clients (default 32)")
    add("--batch", type=int, default=64, help="transactions in one call (default 64)")
    add(
        "--state",
        choices=("plain", "iavl"),
        default="plain",
        help="CometBFT's state store; iavl supports proofs, as ours does",
    )
    add(
        "--against",
        type=lambda folder: folder and checkout_option(folder),
        nargs="?",
        const="",
        metavar="FOLDER",
        help="compare with another checkout on the same loads (without FOLDER: the previous release)",
    )
    fhir_peers.add_options(parser)


def _add_overload_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--rounds", type=int, default=3, help="rounds, each measuring peak and overload (default 3)")
    add("--seconds", type=float, default=10.0, help="length of a window (default 10)")
    add("--times", type=int, default=5, help="offered load as a multiple of the peak (default 5)")
    add("--batch", type=int, default=64, help="transactions in one call (default 64)")


def _add_steady_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--nodes", type=int, default=1, help="validators (default 1, whose state grows fastest)")
    add("--rounds", type=int, default=12, help="windows, without a pause between them (default 12)")
    add("--seconds", type=float, default=35.0, help="length of a window (default 35)")
    add("--rate", type=float, default=0.0, help="transactions per second offered (default: the peak)")
    add("--batch", type=int, default=64, help="transactions in one call (default 64)")
    add(
        "--prefilled",
        type=int,
        default=steady.PREFILLED_KEYS,
        metavar="KEYS",
        help=f"keys that the state has at the start (default {steady.PREFILLED_KEYS:,}, which fill the caches)",
    )
    add(
        "--trie-cache",
        type=int,
        default=0,
        metavar="MIB",
        help="trie cache of each node (default: as configured)",
    )


def _add_steps_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--patients", type=int, default=32, help="patients whose records are anchored (default 32)"
    )
    parser.add_argument(
        "--transactions", type=int, default=1_000, help="transactions in a block (default 1,000)"
    )
    parser.add_argument("--operations", type=int, default=1, help="operations in a transaction (default 1)")
    parser.add_argument("--blocks", type=int, default=10, help="blocks that are measured (default 10)")
    parser.add_argument(
        "--fill", type=int, default=30_000, help="transactions committed before measuring (default 30,000)"
    )


def _add_rpc_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--seconds", type=float, default=3.0, help="duration for each kind of query (default 3)"
    )
    parser.add_argument("--clients", type=int, default=8, help="connections (default 8)")


def _add_sync_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--seconds",
        type=float,
        default=10.0,
        help="duration of peak load to catch up with (default 10; 0: none)",
    )
    add("--warm-up", type=float, default=3.0, help="seconds of load before measuring begins (default 3)")
    add("--clients", type=int, default=16, help="WebSocket clients at the peak (default 16)")
    add("--expected", type=float, default=3_000.0, help="an upper bound on the peak, in tx/s (default 3,000)")
    add("--rate", type=float, default=500.0, help="live load while catching up, in tx/s (default 500)")
    add("--live-seconds", type=float, default=60.0, help="maximum duration of the live load (default 60)")
    add("--keys", type=int, default=100_000, help="state keys in the snapshot (default 100,000; 0: none)")
    add(
        "--quiet",
        type=float,
        default=5.0,
        help="duration of the baseline without a joining node, in seconds (default 5)",
    )


def _add_observers_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--observers", type=int, default=8, help="number of observers (default 8)")
    add("--rate", type=float, default=150.0, help="sustained load in tx/s (default 150)")
    add("--batch", type=int, default=5, help="transactions in one call (default 5)")
    add("--seconds", type=float, default=15.0, help="length of a window (default 15)")


def _add_fhir_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--charts", type=int, default=5, help="charts to open for the first time (default 5)")
    add("--records", type=int, default=500, help="records in each of those charts (default 500)")
    add(
        "--resources",
        type=int,
        default=10_000,
        help="resources in the chart that is searched (default 10,000)",
    )
    add("--clients", type=int, default=8, help="concurrent readers (default 8)")
    add("--seconds", type=float, default=10.0, help="duration of the reads (default 10)")
    add_mode = parser.add_mutually_exclusive_group().add_argument
    add_mode("--write", action="store_true", help="measure writes, with concurrent reads")
    add_mode("--growth", action="store_true", help="measure a write and a first search in a large chart")
    add_mode("--isolation", action="store_true", help="measure how much writes delay reads")
    add("--chart-records", type=int, default=5_000, help="with --growth: the large chart (default 5,000)")
    add(
        "--setup",
        choices=list(gateways.SETUPS),
        default="plain",
        help="with --growth or --isolation: one of the setups of `peers --fhir` (default plain)",
    )
    add("--workers", type=int, help="with --growth or --isolation: the gateway's workers (default 1 or 2)")
    add(
        "--writes",
        nargs="+",
        choices=[f"{kind}-{count}" for kind in ("fhir", "hl7") for count in ("one", "few", "many")],
        default=["fhir-many", "hl7-many", "fhir-few", "hl7-few", "fhir-one"],
        help="the protocols and numbers of patients to measure (default: all except hl7-one)",
    )
    add("--patients", type=int, default=150, help="the number that counts as many patients (default 150)")
    add("--read-written", action="store_true", help="read the charts that are being written")
    add("--write-seconds", type=float, default=30.0, help="duration of each kind of writes (default 30)")
    add("--senders", type=int, default=32, help="concurrent writers (default 32)")
    add("--rate", type=float, default=340.0, help="resources offered a second; 0: no limit (default 340)")


def _add_files_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--megabytes", type=int, default=2_000, help="file size (default 2,000)")
    parser.add_argument(
        "--folder", type=Path, help="a folder with room for six times the file size (default: TMPDIR)"
    )


def _add_portal_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--records", type=int, default=1_000, help="records in the patient's chart (default 1,000)")
    add("--chart", help="a FHIR bundle whose summary is timed (default: 1,145 generated resources)")
    add("--lines", type=int, default=10_000, help="entries in the access log (default 10,000)")
    add("--rounds", type=int, default=5, help="visits (default 5)")


def _add_access_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--waits",
        action="store_true",
        help="measure only user-facing delays: a chart, an import, `records read`",
    )
    add("--patients", type=int, default=40, help="patients in the ward (default 40; a full round: 200)")
    add("--records", type=int, default=100, help="records for each patient (default 100; a full round: 500)")
    add("--denied", type=float, default=0.05, help="share of patients who permit nothing (default 0.05)")
    add("--repeats", type=int, default=10, help="repetitions of each read and command (default 10)")
    add("--seconds", type=float, default=10.0, help="duration of the access requests (default 10)")
    add("--clients", type=int, default=32, help="concurrent requesters (default 32)")
    add(
        "--long-chart",
        type=int,
        default=10_000,
        help="records in the chart that one consent covers (default 10,000)",
    )


def _left_out(options: argparse.Namespace, reason: str) -> int:
    print(json.dumps({"left_out": reason}) if options.json else f"left out: {reason}")
    return 0


def main() -> int:
    if sys.argv[1:2] == ["state"]:
        return state.main(sys.argv[2:])
    options = parse()

    def progress(text: str) -> None:
        print(text, file=sys.stderr, flush=True)

    if options.command == "figures":
        return figures.run(options, progress)
    if options.command == "cluster":
        options.relay = bool(options.delay_ms) and not delays.enter_namespace()
        if options.plot is not None:
            report.require_plots()
        measurements = asyncio.run(rounds.run(options, progress))
        if options.plot is not None:
            report.plot(measurements, options.plot)
    elif options.command == "peers" and options.against is not None:
        if options.fhir and (reason := fhir_load.missing()) is not None:
            return _left_out(options, reason)
        measurements = peers_versions.run(options, progress)
    elif options.command == "peers":
        reason = fhir_peers.missing(options) if options.fhir else cometbft.missing()
        if reason is not None:
            return _left_out(options, reason)
        measurements = asyncio.run((fhir_peers if options.fhir else peers).run(options, progress))
    elif options.command == "overload":
        measurements = asyncio.run(overload.run(options, progress))
    elif options.command == "steady":
        measurements = asyncio.run(steady.run(options, progress))
    elif options.command == "sync":
        measurements = asyncio.run(sync.run(options, progress))
    elif options.command == "observers":
        measurements = asyncio.run(observers.run(options, progress))
    elif options.command == "files":
        measurements = asyncio.run(files.run(options, progress))
    elif options.command == "repair":
        measurements = asyncio.run(repair.run(options, progress))
    elif options.command == "fhir" and options.isolation:
        if (reason := fhir_isolation.missing()) is not None:
            return _left_out(options, reason)
        measurements = asyncio.run(fhir_isolation.run(options, progress))
    elif options.command == "fhir":
        benchmark = written if options.write else fhir_growth if options.growth else fhir
        measurements = asyncio.run(benchmark.run(options, progress))
    elif options.command == "portal":
        measurements = asyncio.run(portal.run(options, progress))
    elif options.command == "access":
        measurements = asyncio.run(access.run(options, progress))
    elif options.command == "bulk":
        measurements = asyncio.run(bulk.run(options, progress))
    elif options.command == "devices":
        measurements = asyncio.run(devices.run(options, progress))
    elif options.command == "genomes":
        measurements = asyncio.run(genomes.run(options, progress))
    elif options.command == "claims":
        measurements = asyncio.run(claims.run(options, progress))
    elif options.command == "advice":
        measurements = asyncio.run(advice.run(options, progress))
    elif options.command == "journal":
        measurements = asyncio.run(journal.run(options, progress))
    elif options.command == "patients":
        measurements = asyncio.run(patients.run(options, progress))
    elif options.command == "growth":
        measurements = asyncio.run(growth.run(options, progress))
    elif options.command == "region":
        measurements = asyncio.run(region.run(options, progress))
    elif options.command == "inbox":
        measurements = asyncio.run(inbox.run(options, progress))
    elif options.command == "imaging":
        measurements = asyncio.run(imaging.run(options, progress))
    elif options.command == "opening":
        if (reason := fhir_load.missing()) is not None:
            return _left_out(options, reason)
        measurements = opening.run(options, progress)
    elif options.command == "feed":
        measurements = feed.run(options, progress)
    elif options.command == "capacity":
        if "postgresql" in options.databases and (reason := postgresql.missing()) is not None:
            return _left_out(options, reason)
        measurements = asyncio.run(capacity.run(options, progress))
    elif options.command == "matching":
        measurements = matching.run(options, progress)
    elif options.command == "discovery":
        measurements = asyncio.run(discovery.run(options, progress))
    elif options.command == "queue":
        measurements = asyncio.run(long_queue.run(options, progress))
    elif options.command == "steps":
        measurements = steps.run(options, progress)
    else:
        measurements = asyncio.run(rpc.run(options, progress))
    if options.json or "median" not in measurements:
        print(json.dumps(measurements, indent=2))
    else:
        report.show(options.command, measurements)
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        print("stopped", file=sys.stderr)
        sys.exit(INTERRUPTED)
