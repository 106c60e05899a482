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
from scripts.tooling.drill.people import Reader
from scripts.tooling.drill.programs import OLDER
from scripts.tooling.drill.record import Transcript
from tests.cluster.load import Load, until
from tests.support.servers.s3_mock import Store

COMMITS_TO_AWAIT: Final = 3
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
        old_release_nodes: set[int],
        store_outage_s: float,
    ) -> None:
        self._cluster = cluster
        self._load = load
        self._readers = readers
        self._store = store
        self._transcript = transcript
        self._old_release_nodes = old_release_nodes
        self._store_outage_s = store_outage_s

    async def play(self, scenario_name: str) -> None:
        """Run one scenario, and wait until commits and reads continue."""
        scenario = self._transcript.begin(scenario_name)
        await ACTS[scenario_name](self)
        done_s = time.monotonic()
        await self._load.more(COMMITS_TO_AWAIT, TIMEOUT_S)
        for reader in self._readers:
            await until(lambda reader=reader: reader.reads_s[-1] > done_s, TIMEOUT_S)  # type: ignore[misc]
        scenario.ended_s = time.monotonic()

    async def upgrade(self) -> None:
        """Upgrade the nodes to the current release, one at a time."""
        self._transcript.remark(f"all nodes run {OLDER}")
        for index in range(self._cluster.size):
            await self._stop_node(index)
            self._old_release_nodes.discard(index)
            await self._start(index)
            await self._load.more(COMMITS_TO_AWAIT, TIMEOUT_S)

    async def switch_rules(self) -> None:
        """Vote to activate the new protocol version, after all institutions have upgraded."""
        await self._run_on_nodes(range(3), "consilium governance agree")
        await self._transcript.type(f"consilium governance switch {SHARED} --from 7d --node node-0")
        await self._run_on_nodes((1, 2), f"consilium governance switch {SHARED}")
        # Nodes announce their support for the version automatically. Without enough announcements, the activation
        # would lapse.
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                pending_switches = (await rules.overview(self._cluster.clients[0])).waiting
                if all(switch.is_due for switch in pending_switches):
                    break
                await asyncio.sleep(POLL_S)
        await self._transcript.type("consilium cluster clock . --forward 7d")
        await self._transcript.type("consilium governance rules --node node-3")

    async def admit_institution(self) -> None:
        """Invite a fifth institution, start its node, and admit it by vote."""
        await self._transcript.type("consilium network invite node-0 --name 'St. Anna' --out st-anna.invite")
        with Reservation(2) as reservation:
            p2p_port, rpc_port = reservation.ports
        await self._transcript.type(
            f"consilium node join st-anna.invite node-4 --address {LOOPBACK}:{p2p_port}"
        )
        # A node follows the test network's clock only if it listens on the loopback address alone.
        await self._transcript.type(f"consilium node set node-4 p2p.host={LOOPBACK} rpc.port={rpc_port}")
        (proposal,) = json.loads(
            await self._transcript.type("consilium governance list --node node-1 --json")
        )
        await self._run_on_nodes((1, 2), f"consilium governance vote {proposal['proposal']}")
        self._cluster.observers.append(NodeFolder(4, self._cluster.folder / "node-4"))
        self._transcript.record_command("consilium node start node-4 &", "")
        await self._cluster.join_observer(TIMEOUT_S)
        await self._wait_for_status(4, lambda status: len(status["validators"]) == 5 and status["healthy"])
        self._cluster.size = 5

    async def restore(self) -> None:
        """Recover node-2 after the loss of its machine, from a backup and a copy of its keys."""
        index = 2
        await self._back_up_keys(index)
        await self._transcript.type(f"consilium node backup node-{index} --to node-{index}.backup")
        await self._load.more(COMMITS_TO_AWAIT, TIMEOUT_S)
        await self._lose_machine(index)
        await self._transcript.type(f"consilium node restore node-{index} node-{index}.backup")
        await self._start(index)

    async def recover_without_backup(self) -> None:
        """Recover node-3 after the loss of its machine, from a copy of its keys but without a backup."""
        index = 3
        await self._back_up_keys(index)
        await self._lose_machine(index)
        await self._transcript.type(f"consilium node join node-{index} --genesis genesis.json --data-lost")
        await self._start(index)

    async def change_key(self) -> None:
        """Replace node-1's validator key after a suspected theft."""
        await self._transcript.type("consilium node new-key node-1")
        public_key_hex = load_node_key(self._cluster.nodes[1].config().key_path).public.hex()
        await self._wait_for_status(
            1, lambda status: status["node_id"] == public_key_hex and status["healthy"]
        )
        await self._wait_for_status(
            0, lambda status: all(validator["connected"] for validator in status["validators"])
        )

    async def lose_store(self) -> None:
        """Take node-0's object store offline."""
        self._transcript.remark("the object store of node-0 is away")
        self._store.dialect.fails_all = "ServiceUnavailable"
        started_s = time.monotonic()
        await self._wait_for_status(0, lambda status: bool(status["vault"].get("problem")), section="vault")
        await asyncio.sleep(max(0.0, self._store_outage_s - (time.monotonic() - started_s)))
        self._store.dialect.fails_all = ""
        self._transcript.remark(f"after {time.monotonic() - started_s:.0f} s it is back")
        await self._wait_for_status(
            0, lambda status: not status["vault"].get("problem") and status["healthy"]
        )

    # --- shared steps of scenarios ----------------------------------------------------------------------------------

    async def _stop_node(self, index: int) -> None:
        pid = self._cluster.pid(index)
        await self._cluster.stop_node(index)
        self._transcript.record_command(f"kill {pid}", f"node-{index} has ended")

    async def _start(self, index: int) -> None:
        self._transcript.record_command(f"consilium node start node-{index} &", "")
        await self._cluster.restart(index, TIMEOUT_S)
        await self._wait_for_status(index, lambda status: bool(status["healthy"]))

    async def _wait_for_status(
        self, index: int, is_expected: Callable[[Any], bool], section: str = ""
    ) -> None:
        """Poll a node's status until `is_expected` accepts it. Record its summary line, or the given `section`."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                with suppress(Refused):
                    status = await self._cluster.clients[index].status()
                    if is_expected(status):
                        break
                await asyncio.sleep(POLL_S)
        status_text = json.dumps(status[section]) if section else summary(status)
        self._transcript.record_command(f"consilium node status node-{index}", status_text)

    async def _run_on_nodes(self, indexes: Iterable[int], command: str) -> None:
        """Run the same command for several nodes concurrently."""
        await asyncio.gather(*(self._transcript.type(f"{command} --node node-{index}") for index in indexes))

    async def _back_up_keys(self, index: int) -> None:
        name = f"node-{index}"
        await self._transcript.type(
            f"tar -cf {name}.keys --exclude={name}/data --exclude={name}/node.log --exclude={name}/pid {name}"
        )

    async def _lose_machine(self, index: int) -> None:
        """Simulate the loss of a machine: kill the node, delete its folder, and restore only the copy of its keys."""
        pid = self._cluster.pid(index)
        await self._cluster.kill(index)
        self._transcript.record_command(f"kill -9 {pid}", "")
        await self._transcript.type(f"rm -r node-{index}")
        await self._load.more(COMMITS_TO_AWAIT, TIMEOUT_S)
        await self._transcript.type(f"tar -xf node-{index}.keys")


UPGRADE: Final = "a rolling upgrade"
AFTER_UPGRADE: Final = "the network's rules switched"
ACTS: Final[Mapping[str, Callable[[Drill], Awaitable[None]]]] = {
    UPGRADE: Drill.upgrade,
    AFTER_UPGRADE: Drill.switch_rules,
    "a fifth institution joins": Drill.admit_institution,
    "a machine lost, with a backup": Drill.restore,
    "a machine lost, without a backup": Drill.recover_without_backup,
    "a validator's key changed": Drill.change_key,
    "an object store away": Drill.lose_store,
}
"""The scenarios by name, in the order in which they run."""
