"""Check that honest nodes fall quiet after their faults have healed.

`require_quiet` checks a consensus schedule. Its hosts send no freshness requests, so `run_freshness_schedule` runs the
real `Freshness` of up to seven nodes over the same links, under partitions, restarts and packet loss.
"""

import asyncio
from collections import Counter
from contextlib import contextmanager
from itertools import combinations
from random import Random
from types import SimpleNamespace

from consilium.ledger.crypto import SigningKey
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.consensus import freshness
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.testkit.simulation import links
from tests.simulation.checkers import Violated

WINDOW_MS = 1_000
WINDOWS_MAX = 300
"""Hosts can need minutes to report the evidence that they have queued against an attacker."""
IDLE_MESSAGES_MAX = 4
"""The limit for one kind of message on one link in a window."""
FAULT_COUNT = 3


@contextmanager
def counting(network):
    """Count the packets that are sent in this context, by source, target and kind."""
    counts = Counter()

    def count(source, target, packet):
        counts[source, target, packet.kind] += 1
        return False

    network.filters.append(count)
    try:
        yield counts
    finally:
        network.filters.remove(count)


def busy_links(counts):
    return [
        f"node {source} sent node {target} {count} {Kind(kind).name} messages"
        for (source, target, kind), count in counts.items()
        if count > IDLE_MESSAGES_MAX
    ]


def require_quiet(cluster):
    """Disconnect a healed cluster's attackers, and run it until no link is busy for one window. Raises Violated."""
    honest_indexes = {host.index for host in cluster.honest}
    cluster.network.filters.append(lambda source, target, _: not {source, target} <= honest_indexes)
    for _ in range(WINDOWS_MAX):
        with counting(cluster.network) as counts:
            cluster.world.run_until(cluster.world.now + WINDOW_MS)
        if not busy_links(counts):
            return
    raise Violated("quiet", busy_links(counts)[0])


class UnboundedFreshness(freshness.Freshness):
    """Forwards as version 0.5.0 does: each request replaces the route, and every response is passed on."""

    def _remember_route(self, peer, request):
        self._routes_by_nonce[request.nonce] = freshness._ReturnRoute(peer, float("inf"))
        return True

    def _forward_response(self, response, body):
        if route := self._route(response.nonce):
            self._outlet.send(route.requester, Kind.NEWEST, body, Lane.VOTES)


class FreshnessNetwork:
    """Validators that exchange only freshness messages. Node i is an instance of `node_types[i]`."""

    def __init__(self, seed, node_types, group):
        self.rng, self._node_types, self._group = Random(seed), node_types, group
        self._keys = sorted(
            (SigningKey(self.rng.randbytes(32)) for _ in node_types), key=lambda key: key.public
        )
        self._indexes = {key.public: index for index, key in enumerate(self._keys)}
        validators = ValidatorSet([Validator(key.public, key.public[:16]) for key in self._keys])
        self._executor = SimpleNamespace(
            context=SimpleNamespace(validators=validators, chain_id=bytes(32)),
            coming_validators=lambda: [validators],
            store=SimpleNamespace(tip=SimpleNamespace(height=1)),
        )
        self.links = links.Network(self, len(node_types), lambda _: 0)
        self.links.deliver = [self._deliver] * len(node_types)
        self.nodes, self._tasks = {}, {}

    def after(self, delay_ms, action, *arguments):
        asyncio.get_running_loop().call_later(delay_ms / 1_000, action, *arguments)

    def start(self, index):
        def send(peer, kind, body, _lane):
            target = self._indexes[peer]
            self.links.send(index, target, SimpleNamespace(target=target, kind=kind, body=body))

        def connected():
            peers = self.nodes.keys() - {index}
            return {self._keys[peer].public for peer in peers if (index, peer) not in self.links.cut}

        loop = asyncio.get_running_loop()
        checked_s = loop.time() + self.rng.random()  # The restart check ends at this time.
        self.nodes[index] = self._node_types[index](
            key=self._keys[index],
            is_validator=True,
            executor=self._executor,
            replica=SimpleNamespace(sealed_height=1),
            outlet=SimpleNamespace(send=send, connected=connected),
            peer_capabilities=lambda _: freshness.ASKABLE,
            has_vote_log=lambda: loop.time() > checked_s,
            clock_ms=lambda: int(loop.time() * 1_000),
        )
        self._tasks[index] = self._group.create_task(self.nodes[index].run())

    def stop(self, index):
        del self.nodes[index]
        self._tasks.pop(index).cancel()

    def _deliver(self, source, _source_life, _target_life, packet):
        if node := self.nodes.get(packet.target):
            self._group.create_task(node.handle(self._keys[source].public, packet.kind, packet.body))

    async def suffer_fault(self):
        """Stop some nodes, cut some links and lose packets while a client asks."""
        for index in self.rng.sample(sorted(self.nodes), self.rng.randrange(len(self.nodes) - 2)):
            self.stop(index)
        for source, target in combinations(sorted(self.nodes), 2):
            if self.rng.randrange(3) == 0:
                self.links.change_link(source, target, 1)
                self.links.change_link(target, source, 1)
        self.links.weather = self.rng.choice((links.CALM, links.Weather(loss=50, reordering=100)))
        await self.nodes[self.rng.choice(sorted(self.nodes))].witnesses(self.rng.randbytes(16))

    async def heal(self):
        """Restore the links, start the stopped nodes one by one, and return the links that stay busy."""
        self.links.cut.clear()
        self.links.weather = links.CALM
        for index in sorted(set(range(self.links.count)) - self.nodes.keys()):
            self.start(index)
            await asyncio.sleep(self.rng.random() / 4)
        await asyncio.sleep(freshness.TIMEOUT_S)
        with counting(self.links) as counts:
            await asyncio.sleep(WINDOW_MS / 1_000)
        await asyncio.gather(*(node.confirm() for node in self.nodes.values()))
        return busy_links(counts)


async def run_freshness_schedule(seed, node_types):
    """Return the links that are busy after the start or after a fault. This needs virtual time."""
    async with asyncio.TaskGroup() as group:
        network = FreshnessNetwork(seed, node_types, group)
        problems = await network.heal()
        for _ in range(FAULT_COUNT):
            if not problems:
                await network.suffer_fault()
                problems = await network.heal()
        for index in list(network.nodes):
            network.stop(index)
    return problems
