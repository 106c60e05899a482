"""Makes what lies beside it with the released program, commit 499cb9f: what was stored with it, and what it offered.

    git worktree add ../released 499cb9f && cp -r tests/released ../released/tests/
    cd ../released && scripts/setup && .venv/bin/python -m tests.released.make

writes `store.tar.xz`, `expected.json` and `offered.txt` to the copy of this folder; copy them back from there. The keys
in the store are made for it, and open nothing else.

One institution records three observations of a patient, who lets a practitioner read two of them and has the third
erased. The store has the institution's node (formats: chain 3, vault 1, shares 1, genesis 1, founding card 1), the
wallets of both people (3), a receipt (1) and a backup (1).

The clocks of all processes that take part are set back to January 2020. A node waits where its newest block is ahead of
its own clock, and so the store opens on machines whose clock is wrong. The consent ends in 2050.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import pkgutil
import shutil
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app, run
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.wallet import Wallet, save
from consilium.testkit.local_cluster import LocalCluster
from tests.released import offered

STORE = Path(__file__).resolve().with_name("store.tar.xz")
EXPECTED = STORE.with_name("expected.json")
BEGINS_NS = 1_577_952_000 * 10**9
CONSENT_ENDS_MS = 2_524_608_000_000
PASSPHRASE = "these keys open a test and nothing else"
NODE = ("--node", "network/node-0")
NAMED = """
consilium.client.crypto.envelope.HeaderFields
consilium.client.rpc.RpcClient
consilium.sdk.connect
consilium.client.session.Session
consilium.client.wallet.Wallet
consilium.client.wallet.load
consilium.client.wallet.save
consilium.gateway.protocols.consent.audit_events.to_fhir
consilium.ingest.validation.bundle.parse_bundle
consilium.ingest.consent.fhir_import.read_consent
consilium.gateway.protocols.consent.fhir_export.write_consent
consilium.gateway.protocols.consent.intake.take_consent
consilium.ingest.payloads.prepare
consilium.testkit.synthetic.patients.generate_bundle
consilium.testkit.synthetic.patients.generate_population
consilium.ledger.errors.Refused
consilium.testkit.cluster.processes.PROGRAM
consilium.testkit.local_cluster.LocalCluster
consilium.node.app.wiring.run_node
"""
"""What the pages for applications name beside the subjects of the SDK."""
RAW = [
    f'{{"resourceType": "Observation", "id": "{name}"}}'.encode() for name in ("pulse", "weight", "mistake")
]


def names() -> Iterator[str]:
    """Functions and classes as programs import them, and the members of classes that are not their parameters."""
    for path in (*NAMED.split(), *_of_subjects()):
        yield path
        value = pkgutil.resolve_name(path)
        if inspect.isclass(value):
            usual = {*dir(Exception), *dir(tuple), *inspect.signature(value).parameters}
            yield from (
                f"{path}.{name}" for name in dir(value) if name not in usual and not name.startswith("_")
            )


def _of_subjects() -> Iterator[str]:
    for subject in sdk.SUBJECTS:
        module = getattr(sdk, subject)
        for name, value in vars(module).items():
            if callable(value) and not name.startswith("_") and value.__module__ == module.__name__:
                yield f"{sdk.__name__}.{subject}.{name}"


def set_back(by_ns: int) -> None:
    """Set the clock of this process back."""
    now_ns = time.time_ns
    time.time_ns = lambda: now_ns() - by_ns
    time.time = lambda: time.time_ns() / 1e9


def run_node(back_ns: int) -> None:
    """The command line, with its clock set back: LocalCluster starts the node with it."""
    set_back(back_ns)
    sys.argv[0] = "consilium"
    run()


def say(*arguments: str) -> Any:
    """The JSON of a command that succeeds."""
    done = CliRunner().invoke(app, [*arguments, "--json"], env={"CONSILIUM_PASSPHRASE": PASSPHRASE})
    if done.exit_code:
        raise SystemExit(f"{arguments}: {done.output}")
    return json.loads(done.stdout)


def ask(*arguments: str, only: tuple[str, ...] | None = None) -> dict[str, Any]:
    """A command and its answer, or only the members that are named."""
    answer = say(*arguments)
    return {
        "command": arguments,
        "answer": answer if only is None else {name: answer[name] for name in only},
    }


def state_every_key(cluster: LocalCluster) -> None:
    """State every key of the configuration, defaults too, as some operators do: so none may be refused later."""
    path = cluster.nodes[0].path / "consilium.toml"
    lines = path.read_text("utf-8").splitlines()
    stated = [line.removeprefix("# ") if offered.keys(f"[any]\n{line}") else line for line in lines]
    path.write_text("\n".join(stated) + "\n", "utf-8")


async def live(cluster: LocalCluster) -> dict[str, Any]:
    """What happens, and what the running node says of it."""
    home, ada, lee = cluster.session(0), Wallet.create("Ada", "patient"), Wallet.create("Lee", "practitioner")
    await sdk.recording.enrol(home, "patient", ada)
    await sdk.recording.enrol(home, "practitioner", lee)

    def keep(wallet: Wallet) -> None:
        save(wallet, Path("ada.wallet"), PASSPHRASE)

    save(lee, Path("lee.wallet"), PASSPHRASE)
    patient, reader = cluster.session(0, ada), cluster.session(0, lee)
    await sdk.recording.open_compartments(patient, ada, home.identity, keep)
    payloads = [
        sdk.recording.Payload(raw, HeaderFields("Observation", str(number), "application/fhir+json"))
        for number, raw in enumerate(RAW)
    ]
    *records, mistake = (await sdk.recording.import_records(home, ada.identity, payloads)).records
    await sdk.reading.request(reader, "TREAT", record_ids=records)
    consent, _ = await sdk.consenting.grant(
        patient, lee.identity, ["TREAT"], not_before_ms=BEGINS_NS // 10**6, not_after_ms=CONSENT_ENDS_MS
    )
    allowed = await sdk.reading.request(reader, "TREAT", record_ids=records)
    await sdk.reading.fetch(reader, allowed, cluster.clients[0])
    erasure, _ = await sdk.erasing.request(patient, "objected", record_ids=[mistake])

    def asked() -> list[dict[str, Any]]:
        while not say("erasure", "status", erasure.erasure.hex(), *NODE)["complete"]:
            time.sleep(0.1)
        say("receipt", "get", allowed.transaction.hex(), *NODE, "--out", "decision.receipt")
        say("node", "backup", "network/node-0", "--to", "node.backup")
        whose = (*NODE, "--patient", ada.identity.hex())
        lists = [("records", "list"), ("consent", "list"), ("access", "log"), ("erasure", "list")]
        return [
            *(ask(*words, *whose) for words in lists),
            ask("keys", "classes", *NODE, "--wallet", "ada.wallet"),
        ]

    return {
        "consent": consent.hex(),
        "records": {record.hex(): raw.decode() for record, raw in zip(records, RAW, strict=False)},
        "erased": mistake.hex(),
        "running": await asyncio.to_thread(asked),
        "blocks": [
            (await cluster.clients[0].call("block.get", height=height))["hash"]
            for height in range(await cluster.height(0) + 1)
        ],
        "events": (await cluster.clients[0].call("events.list", limit=1_000))["events"],
    }


async def make() -> None:
    """Run the network, ask what it says, and write the two lists."""
    back_ns = time.time_ns() - BEGINS_NS
    set_back(back_ns)
    started = f"from tests.released import make; make.run_node({back_ns})"
    cluster = LocalCluster(
        1,
        Path("network"),
        keep=True,
        prepare=state_every_key,
        program=lambda node: (sys.executable, "-c", started, "node", "start"),
    )
    async with cluster:
        expected = await live(cluster)
        offers = offered.functions(names()) | offered.commands() | offered.errors()
        offers |= await offered.of_node(cluster)
    lines = [f"{name}: {takes}" if takes else name for name, takes in sorted(offers.items())]
    offered.RECORDED.write_text("\n".join(lines) + "\n", encoding="utf-8")
    expected["stopped"] = await asyncio.to_thread(ask_stopped)
    EXPECTED.write_text(json.dumps(expected, indent=1) + "\n", "utf-8")


def ask_stopped() -> list[dict[str, Any]]:
    """What needs no node. `emptied` is a node's folder whose data was lost."""
    shutil.copytree("network/node-0", "emptied", ignore=shutil.ignore_patterns("data"))
    asked = [
        ask("network", "show", "network/genesis.json"),
        ask("network", "found", "network/node-0/card.json", "--out", "founded.json", only=()),
        ask("keys", "show", "ada.wallet"),
        ask("receipt", "verify", "decision.receipt", "--genesis", "network/genesis.json"),
        ask("node", "check", "network/node-0", only=("height", "tip_hash")),
        ask("node", "restore", "emptied", "node.backup"),
    ]
    shutil.rmtree("emptied/data")
    Path("founded.json").unlink()
    return asked


def packed(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """A file as it goes into the archive: it says nothing of the machine and its processes."""
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    member.mtime = BEGINS_NS // 10**9
    return None if Path(member.name).name in ("node.log", "LOG", "LOG.old", "pid", "ports.json") else member


def main() -> None:
    """Do all of it in a temporary folder, and pack what is left there."""
    with tempfile.TemporaryDirectory() as made:
        os.environ["PYTHONPATH"] = os.getcwd()
        os.chdir(made)
        asyncio.run(make())
        with tarfile.open(STORE, "w:xz", preset=9) as archive:
            archive.add(".", filter=packed)


if __name__ == "__main__":
    main()
