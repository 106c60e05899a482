"""What was stored with the released program opens, and says what it said then; `make.py` tells how it came to be."""

from __future__ import annotations

import asyncio
import json
import tarfile
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client import wallet
from tests.released.corrected import broken

HERE = Path(__file__).parent
EXPECTED = json.loads((HERE / "expected.json").read_text(encoding="utf-8"))
PASSPHRASE = "these keys open a test and nothing else"


@pytest.fixture
def _unpacked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store, in the current folder; brought to the format of this program, as docs/backup.md says."""
    with tarfile.open(HERE / "store.tar.xz") as archive:
        archive.extractall(tmp_path, filter="tar")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    say("node", "migrate", "network/node-0")


def say(*arguments: str) -> Any:
    """The JSON of a command that succeeds."""
    done = CliRunner().invoke(app, [*arguments, "--json"])
    assert done.exit_code == 0, f"{arguments}\n{done.output}"
    return json.loads(done.stdout)


def changed(before: Any, now: Any, place: str) -> Iterator[str]:
    """Where an answer is another than it was. Members that it has gained are no matter."""
    if isinstance(before, dict) and isinstance(now, dict):
        for name, value in before.items():
            yield from changed(value, now.get(name, "missing"), f"{place}.{name}")
    elif isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        for number, pair in enumerate(zip(before, now, strict=True)):
            yield from changed(*pair, f"{place}[{number}]")
    elif before != now:
        yield f"{place} was {before!r}, is {now!r}"


def answers_changed(when: str) -> list[str]:
    """Ask again what was asked then: where answers are others now."""
    asked = [(one["command"], one["answer"]) for one in EXPECTED[when]]
    told = (changed(answer, say(*command), " ".join(command[:2])) for command, answer in asked)
    return broken(chain.from_iterable(told))


@pytest.mark.usefixtures("_unpacked")
def test_files_from_the_previous_release_give_unchanged_command_output() -> None:
    assert answers_changed("stopped") == []


@pytest.mark.cluster
@pytest.mark.usefixtures("_unpacked")
@pytest.mark.timeout(300)
def test_a_network_from_the_previous_release_keeps_keys_consents_and_erasures() -> None:
    say("cluster", "start", "network")
    try:
        assert answers_changed("running") == []
        (node,) = say("cluster", "status", "network")
        asyncio.run(_goes_on(node["rpc"]))
    finally:
        say("cluster", "stop", "network")


async def _goes_on(url: str) -> None:
    lee, ada = (wallet.load(Path(f"{name}.wallet"), PASSPHRASE) for name in ("lee", "ada"))
    async with sdk.connect(url, lee) as reader, sdk.connect(url, ada) as patient:
        blocks = [
            await reader.rpc.call("block.get", height=height) for height in range(len(EXPECTED["blocks"]))
        ]
        assert [one["hash"] for one in blocks] == EXPECTED["blocks"]
        events = await reader.rpc.call("events.list", limit=len(EXPECTED["events"]))
        assert broken(changed(EXPECTED["events"], events["events"], "events")) == []

        records = [bytes.fromhex(one) for one in EXPECTED["records"]]
        asked = await sdk.reading.request(reader, "TREAT", record_ids=records)
        opened = await sdk.reading.fetch(reader, asked, reader.rpc)
        assert {one.record.hex(): one.payload.decode() for one in opened} == EXPECTED["records"]
        erased = await sdk.reading.request(reader, "TREAT", record_ids=[bytes.fromhex(EXPECTED["erased"])])
        assert not erased.allowed
        await sdk.consenting.revoke(patient, bytes.fromhex(EXPECTED["consent"]))
        assert not (await sdk.reading.request(reader, "TREAT", record_ids=records)).allowed


def test_the_output_comparison_reports_missing_and_changed_fields() -> None:
    before = {"height": 7, "records": [{"visible": True}]}
    assert (
        list(changed(before, {"height": 7, "records": [{"visible": True, "new": 1}], "more": 2}, "list"))
        == []
    )
    assert list(changed(before, {"records": [{"visible": False}]}, "list")) == [
        "list.height was 7, is 'missing'",
        "list.records[0].visible was True, is False",
    ]


@pytest.mark.usefixtures("_unpacked")
def test_a_migration_reports_how_many_files_it_imported() -> None:
    notes = Path("network/node-0/accounts/notes")
    notes.parent.mkdir()
    notes.write_text(f'{"0" * 64} "rent"\n')
    assert [say("node", "migrate", "network/node-0")["imported_files"] for _ in range(2)] == [1, 0]
    assert not notes.exists()


def test_a_migration_from_files_refuses_outdated_clients_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with tarfile.open(HERE / "store.tar.xz") as archive:
        archive.extractall(tmp_path, filter="tar")
    monkeypatch.chdir(tmp_path)
    flag, notes = Path("network/node-0/refuse-outdated-clients"), Path("network/node-0/accounts/notes")
    for is_first in (True, False):
        notes.parent.mkdir(exist_ok=True)
        notes.write_text(f'{"0" * 64} "rent"\n')
        say("node", "migrate", "network/node-0")
        assert flag.exists() is is_first
        flag.unlink(missing_ok=True)


@pytest.mark.usefixtures("_unpacked")
def test_migrate_and_backup_say_where_the_wallets_are() -> None:
    Path("network/node-0/patients").mkdir(exist_ok=True)
    for command in (("migrate", "network/node-0"), ("backup", "network/node-0", "--to", "new.backup")):
        (warning,) = say("node", *command)["warnings"]
        assert "Only `consilium backup` backs them up" in warning
