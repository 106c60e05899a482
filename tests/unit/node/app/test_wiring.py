"""One node, whole, on its own disk: it starts, commits, stops, starts again; and when a part dies, it dies."""

from __future__ import annotations

import asyncio
import errno
from contextlib import ExitStack, suppress

import aiohttp
import pytest

from consilium.client.operations.records import records
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.config.loader import Config, read_ports
from consilium.ledger.errors import Contradicted, InvariantBroken, Refused, StoreFailed
from consilium.node.app import startup, wiring
from consilium.node.app.wiring import run_node
from consilium.node.consensus.driver import Driver
from consilium.node.consensus.rule_watch import RuleWatch
from consilium.node.custody.emergency.oversight import Oversight
from consilium.node.custody.eraser import Eraser
from consilium.node.custody.replication import Replicator
from consilium.node.mempool.signatures import Checker
from consilium.node.rpc.service import Service
from consilium.node.stores.disk import (
    Stores,
    open_stores,
    read_genesis,
    renew_stores,
)
from consilium.node.stores.housekeeping import Housekeeper
from consilium.node.stores.promises import promise_owner
from consilium.node.sync.synchroniser import Synchroniser
from consilium.p2p.mesh import Mesh
from consilium.runtime import jobs
from consilium.runtime.files import create_token, load_node_key, read_secret
from consilium.storage.chain import ChainStore
from consilium.storage.kv import MemoryKV, Write
from consilium.storage.vault.pending_attestations import PendingErasures
from consilium.testkit.cluster import folder as cluster
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.memory.chain import until
from tests.unit.client.conftest import build
from tests.unit.node.app.wiring_fixtures import Running, folder as folder, started

pytestmark = pytest.mark.integration


def tip_of(config: Config) -> tuple[int, bytes]:
    """Where a stopped node's chain stands."""
    genesis = read_genesis(config)
    owner = promise_owner(genesis.chain_id, load_node_key(config.key_path).public)
    with ExitStack() as stack:
        stores = open_stores(config, owner, stack)
        tip = ChainStore(stores.chain, genesis.chain_id).tip
        return tip.height, tip.block_hash


async def test_a_node_starts_commits_stops_and_resumes(folder: NodeFolder) -> None:
    async with started(folder) as (node, rpc):
        doctor = Wallet.create("doctor")
        await records.enrol(node.session(rpc), "practitioner", doctor)
        status = await rpc.status()
        assert status["height"] >= 2
        assert status["healthy"]
        assert read_ports(node.config.ports_path)["rpc"] > 0
    # It let go of every lock, and what was committed is there.
    height, block_hash = tip_of(folder.config())
    assert height >= status["height"]
    async with started(folder) as (node, rpc):
        again = await rpc.status()
        assert (await rpc.block(height)).block.hash == block_hash
        assert (await node.session(rpc).identity_of(doctor.identity)).kind == "practitioner"
    assert again["height"] >= height


async def test_a_restart_proposes_nothing_that_was_decided_before(folder: NodeFolder) -> None:
    """The promise keeps the batches of the last proposal: they are decided, and not work any more."""
    async with started(folder) as (node, rpc):
        await records.enrol(node.session(rpc), "practitioner", Wallet.create("doctor"))
    height, _ = tip_of(folder.config())
    async with started(folder) as (_, rpc):
        status = await rpc.status()
        assert status["mempool"] == {"pending": 0, "batches": 0, "transactions": 0}
    assert tip_of(folder.config())[0] == height


class FailingKV(MemoryKV):
    """Stands in front of a store, and fails at a write when told."""

    def __init__(self, inner: object) -> None:
        super().__init__()
        self.inner = inner
        self.fails = False
        self.error = InvariantBroken("the disk is gone")

    def __getattribute__(self, name: str) -> object:
        if name in ("inner", "fails", "error", "write", "__class__"):
            return object.__getattribute__(self, name)
        return getattr(object.__getattribute__(self, "inner"), name)

    def write(self, writes: list[Write], *, sync: bool) -> None:  # type: ignore[override]
        if self.fails:
            raise self.error
        self.inner.write(writes, sync=sync)  # type: ignore[attr-defined]


@pytest.mark.parametrize("broken", ["chain", "vault"])
async def test_a_disk_failure_halts_the_node(folder: NodeFolder, broken: str) -> None:
    config = folder.config()
    made: list[FailingKV] = []

    def failing(config: Config, owner: bytes, stack: ExitStack) -> Stores:
        opened = open_stores(config, owner, stack)
        made.append(FailingKV(getattr(opened, broken)))
        parts = {"chain": opened.chain, "vault": opened.vault, broken: made[0]}
        return Stores(parts["chain"], opened.promises, parts["vault"], opened.shares)  # type: ignore[arg-type]

    task = asyncio.create_task(run_node(config, asyncio.Event(), failing))
    await until(lambda: config.ports_path.exists() or task.done())
    async with RpcClient(folder.url(), folder.token()) as rpc:
        node = Running(folder, config, task)
        await records.enrol(node.session(rpc), "practitioner", Wallet.create("one"))
        made[0].fails = True
        if broken == "chain":
            session = node.session(rpc)
            one = records.enrolment(session, "practitioner", Wallet.create("two"))
            asking: asyncio.Task[object] = asyncio.create_task(session.submit([one]))
        else:
            asking = asyncio.create_task(rpc.put_envelopes([build(1, 1).record.envelope]))
        await asyncio.wait({asking, task}, return_when=asyncio.FIRST_COMPLETED)
        asking.cancel()
        with suppress(asyncio.CancelledError, Refused):
            await asking
    with pytest.raises(InvariantBroken, match="the disk is gone"):
        await asyncio.wait_for(task, 20)
    tip_of(config)  # its locks are free


async def test_the_stores_can_be_reset_after_the_network_contradicts_the_chain(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def contradicted(*given: object) -> None:
        raise Contradicted("the certified header has another state root")

    config = folder.config()
    with pytest.raises(Refused, match=r"store\.sound"):
        renew_stores(config)
    monkeypatch.setattr(Driver, "run", contradicted)
    with pytest.raises(Contradicted):
        await asyncio.wait_for(run_node(config, asyncio.Event()), 20)
    assert [path.name for path in renew_stores(config)] == ["chain.damaged-1"]


async def test_a_full_vault_disk_does_not_halt_the_node(folder: NodeFolder) -> None:
    config, stop = folder.config(), asyncio.Event()
    made: list[FailingKV] = []

    def failing(config: Config, owner: bytes, stack: ExitStack) -> Stores:
        opened = open_stores(config, owner, stack)
        made.append(FailingKV(opened.vault))
        made[0].error = StoreFailed("store.full", "no room in data/vault")
        return Stores(opened.chain, opened.promises, made[0], opened.shares)  # type: ignore[arg-type]

    task = asyncio.create_task(run_node(config, stop, failing))
    await until(lambda: config.ports_path.exists() or task.done())
    async with RpcClient(folder.url(), folder.token()) as rpc:
        session = Running(folder, config, task).session(rpc)
        made[0].fails = True
        with pytest.raises(Refused, match=r"vault\.unavailable: store\.full"):
            await rpc.put_envelopes([build(1, 1).record.envelope])
        await records.enrol(session, "practitioner", Wallet.create("one"))
    stop.set()
    await asyncio.wait_for(task, 20)


@pytest.mark.parametrize("code", ["store.full", "store.corrupt"])
async def test_a_share_store_failure_does_not_halt_the_node(folder: NodeFolder, code: str) -> None:
    config, stop = folder.config(), asyncio.Event()
    made: list[FailingKV] = []

    def failing(config: Config, owner: bytes, stack: ExitStack) -> Stores:
        opened = open_stores(config, owner, stack)
        made.append(FailingKV(opened.shares))
        made[0].error = StoreFailed(code, "data/shares")
        return Stores(opened.chain, opened.promises, opened.vault, made[0])  # type: ignore[arg-type]

    task = asyncio.create_task(run_node(config, stop, failing))
    await until(lambda: config.ports_path.exists() or task.done())
    async with RpcClient(folder.url(), folder.token()) as rpc:
        made[0].fails = True
        with pytest.raises(Refused):
            await rpc.deposit_share(b"no parcel")
        await records.enrol(Running(folder, config, task).session(rpc), "practitioner", Wallet.create("one"))
    stop.set()
    await asyncio.wait_for(task, 20)


def unable(*given: object) -> None:
    raise OSError(errno.EMFILE, "Too many open files")


async def test_a_failure_outside_consensus_is_reported_and_retried(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs, "RESTART", jobs.RESTART._replace(first_s=0.01))
    with monkeypatch.context() as broken:
        for part in (Housekeeper, Eraser, Replicator, Checker, RuleWatch):
            broken.setattr(part, "run", unable)
        broken.setattr(Oversight, "check", unable)
        async with started(folder) as (node, rpc):
            await records.enrol(node.session(rpc), "practitioner", Wallet.create("one"))
            status = await rpc.status()
    failing = {one["part"]: one for one in status["failing"]}
    jobs_by_name = {job["name"]: job for job in status["jobs"]}
    assert jobs_by_name["eraser"]["last_error"] == "OSError"
    assert jobs_by_name["driver"]["is_critical"]
    assert {*failing} >= {"housekeeper", "oversight", "eraser", "replication", "checker", "rule watch"}
    assert "Too many open files" in failing["housekeeper"]["reason"]


async def test_a_failing_status_section_shows_its_error_instead(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RuleWatch, "status", unable)
    async with started(folder) as (_, rpc):
        status = await rpc.status()
    assert "Too many open files" in status["rules"]["error"]
    assert {"part": "rules", "reason": status["rules"]["error"]} in status["failing"]
    assert status["height"] >= 0


@pytest.mark.parametrize("part", ["driver", "_synchroniser", "_mesh", "_tick"])
async def test_a_failed_consensus_task_halts_the_node_with_its_error(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch, part: str
) -> None:
    async def die(*given: object) -> None:
        raise InvariantBroken(f"{part} is no more")

    target = {
        "driver": (Driver, "run"),
        "_synchroniser": (Synchroniser, "run"),
        "_mesh": (Mesh, "run"),
        "_tick": (wiring._Node, "_tick"),
    }[part]
    monkeypatch.setattr(*target, die)
    with pytest.raises(InvariantBroken, match=f"{part} is no more"):
        await asyncio.wait_for(run_node(folder.config(), asyncio.Event()), 20)
    tip_of(folder.config())


async def test_a_consensus_task_that_returns_also_halts_the_node(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def end(*given: object) -> None:
        return None

    monkeypatch.setattr(wiring._Node, "_tick", end)
    with pytest.raises(InvariantBroken, match="stopped unexpectedly"):
        await asyncio.wait_for(run_node(folder.config(), asyncio.Event()), 20)


async def test_an_inconsistency_found_by_a_request_halts_the_node(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken(*given: object) -> None:
        raise InvariantBroken("a part of height 1 is not in the store")

    monkeypatch.setattr(Service, "block", broken)
    task = asyncio.create_task(run_node(folder.config(), asyncio.Event()))
    await until(lambda: folder.config().ports_path.exists())
    async with RpcClient(folder.url()) as rpc:
        with pytest.raises(Refused):
            await rpc.block(1)
    with pytest.raises(InvariantBroken, match="height 1"):
        await asyncio.wait_for(task, 20)


async def refusal(config: Config) -> str:
    with pytest.raises(Refused) as refused:
        await asyncio.wait_for(run_node(config, asyncio.Event()), 20)
    return refused.value.code


async def test_a_node_with_a_missing_file_or_store_does_not_start(folder: NodeFolder) -> None:
    config = folder.config()
    for path, code in (
        (config.genesis_path, "config.missing"),
        (config.token_path, "config.missing"),
        (config.data_dir / "chain", "store.missing"),
        (config.data_dir / "vault", "store.missing"),
        (config.data_dir / "shares", "store.missing"),
        (config.data_dir / "promise", "promise.missing"),
        (folder.path / "institution.wallet", "wallet.missing"),
    ):
        away = path.with_name(f"{path.name}.away")
        path.rename(away)
        assert await refusal(config) == code, path.name
        away.rename(path)
    async with started(folder):
        pass


async def test_a_node_does_not_start_with_a_wrong_or_missing_wallet_passphrase(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    secret = folder.path / cluster.PASSPHRASE_FILE
    right = read_secret(secret)
    secret.write_text("not the passphrase of this wallet")
    assert await refusal(folder.config()) == "wallet.wrong_passphrase"
    toml = folder.path / "consilium.toml"
    toml.write_text(toml.read_text().replace(f'"{cluster.PASSPHRASE_FILE}"', '""'))
    monkeypatch.delenv(startup.PASSPHRASE_VARIABLE, raising=False)
    assert await refusal(folder.config()) == "config.missing"
    monkeypatch.setenv(startup.PASSPHRASE_VARIABLE, right)
    secret.write_text(right)
    async with started(folder) as (_, rpc):
        assert (await rpc.status())["custodian"]["enabled"]


async def answer_to(folder: NodeFolder, token: str) -> str:
    """What the node says to a privileged question with this token: the code of its refusal."""
    async with RpcClient(folder.url(), token) as rpc:
        with pytest.raises(Refused) as refused:
            await rpc.get_envelope(bytes(32))
        return refused.value.code


async def test_a_changed_token_file_takes_effect_at_the_next_start(folder: NodeFolder) -> None:
    stolen, path = folder.token(), folder.config().token_path
    aside = path.with_name("rpc.token.new")
    async with started(folder):
        new = create_token(aside)
        aside.replace(path)
        assert await answer_to(folder, stolen) == "vault.unknown"
        assert await answer_to(folder, new) == "rpc.unauthorised"
    async with started(folder):
        assert await answer_to(folder, new) == "vault.unknown"
        assert await answer_to(folder, stolen) == "rpc.unauthorised"


async def test_the_status_shows_erasures_that_await_attestation(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner = promise_owner(
        read_genesis(folder.config()).chain_id, load_node_key(folder.config().key_path).public
    )
    with ExitStack() as stack:
        owed = PendingErasures(open_stores(folder.config(), owner, stack).vault)
        for number in range(3):
            owed.add(bytes([number]) * 16)
    monkeypatch.setattr(Eraser, "settle", lambda self: [])  # the disk still has something of them
    async with started(folder) as (_, rpc), aiohttp.ClientSession() as http:
        assert (await rpc.status())["custodian"]["unattested"] == 3
        async with http.get(folder.url().removesuffix("/rpc") + "/metrics") as response:
            assert "consilium_erasures_unattested 3.0" in await response.text()


async def test_a_second_node_cannot_start_in_a_folder_that_is_in_use(folder: NodeFolder) -> None:
    async with started(folder):
        assert await refusal(folder.config()) == "store.locked"


async def test_cancelling_a_node_releases_all_its_resources(folder: NodeFolder) -> None:
    task = asyncio.create_task(run_node(folder.config(), asyncio.Event()))
    await until(lambda: folder.config().ports_path.exists())
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await asyncio.wait_for(task, 20)
    tip_of(folder.config())
