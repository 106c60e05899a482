"""A node goes over to another key by itself, and finishes it wherever it was killed on the way."""

from __future__ import annotations

import asyncio
import shutil
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from consilium.client.operations.records import records
from consilium.client.rpc import RpcClient
from consilium.client.rpc.values import Hex32
from consilium.client.wallet import Wallet
from consilium.config.loader import Peer
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.membership.keys import node_key, rotation
from consilium.node.stores.disk import PROMISE_FOLDER
from consilium.runtime.files import load_node_key
from consilium.testkit.cluster import folder as cluster
from consilium.testkit.cluster.folder import NodeFolder
from tests.unit.node.app.wiring_fixtures import Running, started

pytestmark = pytest.mark.integration


@pytest.fixture
def folder(tmp_path: Path) -> NodeFolder:
    (node,) = cluster.create_cluster(tmp_path / "cluster", 1)
    return node


async def replace(running: Running, rpc: RpcClient) -> bytes:
    config = running.config
    old, new = load_node_key(config.key_path), node_key.pending_key(config)
    await rotation.replace_node_key(running.session(rpc), old, new)
    return new.public


async def test_a_single_validator_keeps_running_after_replacing_its_key(folder: NodeFolder) -> None:
    async with started(folder) as (running, rpc):
        before = await rpc.status()
        new = await replace(running, rpc)
        after = await rpc.status()
        assert after["height"] > before["height"]
        assert [one["key"] for one in after["validators"]] == [new.hex()]
        assert after["voting"]["memory"] in (None, "intact")
        await records.enrol(running.session(rpc), "practitioner", Wallet.create("doctor"))
        with pytest.raises(Refused, match=r"governance\.changing"):
            await replace(running, rpc)
    assert load_node_key(running.config.key_path).public == new
    async with started(folder) as (_, rpc):
        assert (await rpc.status())["node_id"] == new.hex()


@pytest.mark.parametrize(
    ("listed", "expected"),
    [
        ([(1, "old:1")], [(2, "old:1")]),
        ([(1, "old:1"), (2, "new:1")], [(2, "new:1")]),
        ([(2, "new:1"), (1, "old:1")], [(2, "new:1")]),
        ([(3, "observer:1"), (1, "old:1")], [(3, "observer:1"), (2, "old:1")]),
    ],
)
def test_a_replaced_key_leaves_one_address_in_the_peers_file(listed, expected, monkeypatch) -> None:
    old_key, new_key = bytes([1]) * 32, bytes([2]) * 32
    monkeypatch.setattr(node_key, "newest_key", lambda state, key: new_key if key == old_key else key)
    peers = [Peer(Hex32(bytes([number]) * 32), address) for number, address in listed]
    updated_peers = node_key.with_newest_keys(peers, None, ValidatorSet([Validator(new_key, bytes(16))]))
    assert [(peer.key[0], peer.address) for peer in updated_peers] == expected


class Killed(Exception):
    """The process is gone."""


def killed(*_: object, **__: object) -> None:
    raise Killed


@pytest.mark.parametrize("step", ["sync_folder", "read_genesis", "no_promise", "rmtree"])
async def test_an_interrupted_key_switch_is_finished_at_the_next_start(
    folder: NodeFolder, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = shutil if step == "rmtree" else node_key
    was_killed = threading.Event()

    def note_the_kill(*_: object, **__: object) -> None:
        was_killed.set()
        raise Killed

    async def give_up_after_the_kill(_: object) -> bool:
        assert await asyncio.to_thread(was_killed.wait, 60)
        return False

    with monkeypatch.context() as patched, suppress(Killed, Refused):
        patched.setattr(rotation, "_until", give_up_after_the_kill)
        async with started(folder) as (running, rpc):
            patched.setattr(place, step, note_the_kill)
            await replace(running, rpc)
    data = folder.config().data_dir
    assert (data / node_key.LEFT_FOLDER).exists()
    async with started(folder) as (running, rpc):
        assert not (data / node_key.LEFT_FOLDER).exists()
        assert (data / PROMISE_FOLDER).exists()
        said = await rpc.status()
        assert [one["key"] for one in said["validators"]] == [said["node_id"]]
        await records.enrol(running.session(rpc), "practitioner", Wallet.create("doctor"))


def test_finishing_a_switch_keeps_the_installed_key_and_its_vote_log(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever runs `new-key` again while the node is down makes a later key: that one waits for its turn. And what is
    left of an old promise once all is done takes no votes from the new one."""
    config = folder.config()
    taken = node_key.pending_key(config).public
    with monkeypatch.context() as patched:
        patched.setattr(node_key, "read_genesis", killed)
        with pytest.raises(Killed):
            node_key.begin(config, 7)
    assert load_node_key(config.key_path).public == taken
    later = node_key.pending_key(config).public
    node_key.finish(config)
    assert load_node_key(config.key_path).public == taken
    assert node_key.pending_key(config).public == later
    left, promise = (config.data_dir / name for name in (node_key.LEFT_FOLDER, PROMISE_FOLDER))
    assert not left.exists()
    left.mkdir()
    kept = sorted(promise.iterdir())
    node_key.finish(config)
    assert not left.exists()
    assert sorted(promise.iterdir()) == kept != []


async def test_replacing_a_key_that_belongs_to_no_validator_is_refused(folder: NodeFolder) -> None:
    async with started(folder) as (running, rpc):
        nobody, new = SigningKey(bytes(32)), node_key.pending_key(running.config)
        with pytest.raises(Refused, match=r"governance\.not_validator"):
            await rotation.replace_node_key(running.session(rpc), nobody, new)
