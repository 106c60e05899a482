"""The drill's scenarios, in order. Each leaves a healthy network that keeps committing.

`LocalCluster` stops and starts nodes as the transcript shows. Everything else runs as a real command.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from consilium.cli.node.commands import summary
from consilium.client.operations.network import rules
from consilium.contracts.network.rules import SHARED
from consilium.ledger.errors import Refused
from consilium.runtime.files import load_node_key
from consilium.runtime.net.ports import LOOPBACK, Reservation
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.local_cluster import LocalCluster
from scripts.drill_acts.people import Reader
from scripts.drill_acts.programs import OLDER
from scripts.drill_acts.record import Transcript
from tests.cluster.load import Load, until
from tests.s3_mock import Store

GOES_ON: Final = 3
"""The number of commits that a scenario waits for after its last command."""
TIMEOUT_S: Final = 180.0
POLL_S: Final = 0.1


class Drill:
    """The drill's network and its procedures. `store` has node-0's envelopes, and `readers[0]` reads them."""

    def __init__(
        self,
        cluster: LocalCluster,
        load: Load,
        readers: list[Reader],
        store: Store,
        transcript: Transcript,
        older: set[int],
        store_away_s: float,
    ) -> None:
        self._cluster = cluster
        self._load = load
        self._readers = readers
        self._store = store
        self._said = transcript
        self._older = older
        self._store_away_s = store_away_s

    async def play(self, name: str) -> None:
        """Run one scenario, and wait until commits and reads continue."""
        act = self._said.begin(name)
        await ACTS[name](self)
        done_s = time.monotonic()
        await self._load.more(GOES_ON, TIMEOUT_S)
        for reader in self._readers:
            await until(lambda reader=reader: reader.reads_s[-1] > done_s, TIMEOUT_S)  # type: ignore[misc]
        act.ended_s = time.monotonic()

    async def upgrade(self) -> None:
        """Upgrade the nodes to the current release, one at a time."""
        self._said.remark(f"all nodes run {OLDER}")
        for index in range(self._cluster.size):
            await self._end(index)
            self._older.discard(index)
            await self._start(index)
            await self._load.more(GOES_ON, TIMEOUT_S)

    async def switch_rules(self) -> None:
        """Vote to activate the new protocol version, after all institutions have upgraded."""
        await self._each(range(3), "consilium governance agree")
        await self._said.type(f"consilium governance switch {SHARED} --from 7d --node node-0")
        await self._each((1, 2), f"consilium governance switch {SHARED}")
        # Nodes announce their support for the version automatically. Without enough announcements, the activation
        # would lapse.
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                waiting = (await rules.overview(self._cluster.clients[0])).waiting
                if all(one.is_due for one in waiting):
                    break
                await asyncio.sleep(POLL_S)
        await self._said.type("consilium cluster clock . --forward 7d")
        await self._said.type("consilium governance rules --node node-3")

    async def let_in(self) -> None:
        """Invite a fifth institution, start its node, and admit it by vote."""
        await self._said.type("consilium network invite node-0 --name 'St. Anna' --out st-anna.invite")
        with Reservation(2) as reserved:
            p2p, rpc = reserved.ports
        await self._said.type(f"consilium node join st-anna.invite node-4 --address {LOOPBACK}:{p2p}")
        # Only what listens on this machine alone follows the clock of a test network.
        await self._said.type(f"consilium node set node-4 p2p.host={LOOPBACK} rpc.port={rpc}")
        (listed,) = json.loads(await self._said.type("consilium governance list --node node-1 --json"))
        await self._each((1, 2), f"consilium governance vote {listed['proposal']}")
        self._cluster.observers.append(NodeFolder(4, self._cluster.folder / "node-4"))
        self._said.wrote("consilium node start node-4 &", "")
        await self._cluster.join_observer(TIMEOUT_S)
        await self._status(4, lambda said: len(said["validators"]) == 5 and said["healthy"])
        self._cluster.size = 5

    async def restore(self) -> None:
        """Recover node-2 after the loss of its machine, from a backup and a copy of its keys."""
        index = 2
        await self._keep_keys(index)
        await self._said.type(f"consilium node backup node-{index} --to node-{index}.backup")
        await self._load.more(GOES_ON, TIMEOUT_S)
        await self._lose(index)
        await self._said.type(f"consilium node restore node-{index} node-{index}.backup")
        await self._start(index)

    async def begin_anew(self) -> None:
        """Recover node-3 after the loss of its machine, from a copy of its keys but without a backup."""
        index = 3
        await self._keep_keys(index)
        await self._lose(index)
        await self._said.type(f"consilium node join node-{index} --genesis genesis.json --data-lost")
        await self._start(index)

    async def change_key(self) -> None:
        """Replace node-1's validator key after a suspected theft."""
        await self._said.type("consilium node new-key node-1")
        key = load_node_key(self._cluster.nodes[1].config().key_path).public.hex()
        await self._status(1, lambda said: said["node_id"] == key and said["healthy"])
        await self._status(0, lambda said: all(one["connected"] for one in said["validators"]))

    async def lose_store(self) -> None:
        """Take node-0's object store offline."""
        self._said.remark("the object store of node-0 is away")
        self._store.dialect.fails_all = "ServiceUnavailable"
        began_s = time.monotonic()
        await self._status(0, lambda said: bool(said["vault"].get("problem")), show="vault")
        await asyncio.sleep(max(0.0, self._store_away_s - (time.monotonic() - began_s)))
        self._store.dialect.fails_all = ""
        self._said.remark(f"after {time.monotonic() - began_s:.0f} s it is back")
        await self._status(0, lambda said: not said["vault"].get("problem") and said["healthy"])

    # --- what several acts need -------------------------------------------------------------------------------------

    async def _end(self, index: int) -> None:
        pid = self._cluster.pid(index)
        await self._cluster.stop_node(index)
        self._said.wrote(f"kill {pid}", f"node-{index} has ended")

    async def _start(self, index: int) -> None:
        self._said.wrote(f"consilium node start node-{index} &", "")
        await self._cluster.restart(index, TIMEOUT_S)
        await self._status(index, lambda said: bool(said["healthy"]))

    async def _status(self, index: int, holds: Callable[[Any], bool], show: str = "") -> None:
        """Ask a node until it says what is expected, and write down the first line of `node status`, or a part."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                with suppress(Refused):
                    status = await self._cluster.clients[index].status()
                    if holds(status):
                        break
                await asyncio.sleep(POLL_S)
        shown = json.dumps(status[show]) if show else summary(status)
        self._said.wrote(f"consilium node status node-{index}", shown)

    async def _each(self, indexes: Iterable[int], command: str) -> None:
        """Several institutions type the same, at the same time."""
        await asyncio.gather(*(self._said.type(f"{command} --node node-{index}") for index in indexes))

    async def _keep_keys(self, index: int) -> None:
        name = f"node-{index}"
        await self._said.type(
            f"tar -cf {name}.keys --exclude={name}/data --exclude={name}/node.log --exclude={name}/pid {name}"
        )

    async def _lose(self, index: int) -> None:
        """The machine is gone; a new one has what was kept elsewhere."""
        pid = self._cluster.pid(index)
        await self._cluster.kill(index)
        self._said.wrote(f"kill -9 {pid}", "")
        await self._said.type(f"rm -r node-{index}")
        await self._load.more(GOES_ON, TIMEOUT_S)
        await self._said.type(f"tar -xf node-{index}.keys")


UPGRADE: Final = "a rolling upgrade"
AFTER_UPGRADE: Final = "the network's rules switched"
ACTS: Final[Mapping[str, Callable[[Drill], Awaitable[None]]]] = {
    UPGRADE: Drill.upgrade,
    AFTER_UPGRADE: Drill.switch_rules,
    "a fifth institution joins": Drill.let_in,
    "a machine lost, with a backup": Drill.restore,
    "a machine lost, without a backup": Drill.begin_anew,
    "a validator's key changed": Drill.change_key,
    "an object store away": Drill.lose_store,
}
"""In their order."""
