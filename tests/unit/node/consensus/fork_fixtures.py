"""An in-memory node that watches for forks."""

from consilium.consensus.generations import first_view
from consilium.consensus.io import VoteFloor
from consilium.ledger import codec
from consilium.node.app.router import Router
from consilium.node.consensus.forks import CAPABILITY, ForkWatch
from consilium.node.peers.messages import HeaderMessage, Kind
from consilium.node.peers.port import BulkLane
from consilium.testkit.memory.chain import BLOCK_MS, ChainHarness, HostedNode

RIVAL_BLOCK_MS = BLOCK_MS + 1


class WatchedNode(HostedNode):
    """A node with a router and a fork watch. Validator 1 is called birch."""

    def __init__(self, index, height, *, settled_ms=0, peer_capabilities=CAPABILITY, validator_count=4):
        super().__init__(ChainHarness(validator_count), index)
        self.watch = ForkWatch(
            executor=self.executor,
            replica=self.replica,
            sender=self.outlet,
            capabilities_of=lambda peer: peer_capabilities,
            names=lambda: {key.public: "birch" for key in self.harness.keys[1:2]},
            settled_ms=settled_ms,
        )
        self.router = Router(
            inbox=self.inbox,
            driver=self.driver,
            executor=self.executor,
            mempool=self.mempool,
            synchroniser=self.synchroniser,
            peers=BulkLane(self.outlet),
            forks=self.watch,
        )
        self.grow(height)

    def grow(self, block_count, interval_ms=BLOCK_MS, generation=0):
        for _ in range(block_count):
            context = self.executor.context
            block = self.harness.decide(context, time_ms=context.parent.time_ms + interval_ms).block
            self.executor.commit(block, self.harness.certificate(block, first_view(generation)), [])

    def vote_from(self, height):
        self.replica.step(VoteFloor(height), self.clock())

    def tip_message(self):
        store = self.executor.store
        return HeaderMessage(store.header(self.height), store.certificate(self.height), False)

    async def receive(self, peer, message):
        await self.router.handle(peer.key.public, Kind.HEADER, codec.encode(message))
