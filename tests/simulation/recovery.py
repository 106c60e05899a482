"""Schedules in which more than f validators restore backups at once, and their operators recover the network.

The seed selects the victims, the age of their backups, a member that is absent with later blocks, a partition that
makes the operators approve competing plans, crashes, packet loss and a second disaster. Old votes, approvals and
certificates are replayed throughout. The usual checkers apply within each generation, and `RecoveryCheckers` adds the
invariants between generations.
"""

import contextlib
from dataclasses import dataclass, field

from consilium.consensus.generations import admits, certified_in, generation_of
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import Decided
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.peers.messages import Kind
from consilium.node.recovery import startup
from consilium.node.recovery.coordinator import CAPABILITY, KINDS, RecoveryCoordinator
from consilium.node.recovery.state import EMPTY
from consilium.node.stores.promises import recall
from consilium.testkit.simulation.links import CALM, Weather
from tests.simulation.checkers import Checkers, Violated
from tests.simulation.cluster import Cluster
from tests.simulation.disk import DiskPromises
from tests.simulation.founding import opened
from tests.simulation.host import Host
from tests.simulation.model import Model
from tests.simulation.schedule import REAL_KEYS_EVERY, Outcome, Schedule
from tests.simulation.world import World

REPLAYED = (Kind.CONSENSUS, *KINDS)
RECORDED_MAX = 400
REPLAY_EVERY_MS = 150
OPERATOR_EVERY_MS = 15_000
"""An operator whose chain has not moved for this long runs the command again."""
SPREAD_MS_MAX = 4_000
RECOVERED_WITHIN_MS = 180_000


def summary(state):
    """Describe a recovery state in a few words."""
    words = [
        f"{one.plan.generation}@{one.plan.height} with {sum(each.witness for each in one.approvals)} witnesses "
        f"and {len(one.confirmations)} confirmations"
        for one in state.recoveries
    ]
    if state.pending is not None:
        words.append(f"its approval of {state.pending.plan.generation}@{state.pending.plan.height}")
    return "; ".join(words)


class RecoveryDisk:
    """The recovery file. Each write is an effect, so the host may die before it."""

    def __init__(self, host):
        self.host, self.state = host, EMPTY

    def load(self):
        return self.state

    def save(self, state):
        self.host.effect()
        self.state = state
        self.host.note("saves", summary(state))
        self.host.cluster.checkers.on_saved(self.host, state)


class RecoveringHost(Host):
    """A host that also runs the recovery coordinator, and restarts when the coordinator asks for it."""

    def __init__(self, cluster, index, key):
        super().__init__(cluster, index, key)
        self.recovery_disk = RecoveryDisk(self)

    def open_stores(self):
        chain_id, plans = self.cluster.founding.chain_id, self.recovery_disk.state.plans
        executor = opened(self.disk.chain, chain_id, plans)
        if not startup.follows(executor.store, plans):
            self.note("has discarded blocks, and its operator resynchronises it")
            self.cluster.bites["diverged"] += 1
            self.disk.reset_chain()
            executor = opened(self.disk.chain, chain_id, plans)
        promise, promised = recall(self.disk.promises, chain_id)
        return executor, startup.resume_vote_log(self.recovery_disk, promise, self.new_keeper()), promised

    def more_tasks(self):
        self.recovery = RecoveryCoordinator(
            key=self.key,
            validates=True,
            state=self.recovery_disk.state,
            store=self.recovery_disk,
            executor=self.executor,
            replica=self.replica,
            restart=self.restart,
            sender=self,
            capabilities_of=lambda peer: CAPABILITY,
            clock_ms=lambda: self.clock().wall_ms,
        )
        return [self._restart_when_due()]

    async def _restart_when_due(self):
        await self.recovery.run()
        self.world.after(1, self._restart, self.life)

    def _restart(self, life):
        if life == self.life:
            self.crash()
            self.start()

    async def receive(self, source, packet):
        if packet.kind not in KINDS:
            return await super().receive(source, packet)
        try:
            return await self.recovery.handle(self.cluster.keys[source].public, packet.kind, packet.body)
        except (PeerFault, Refused) as fault:
            return self.cluster.checkers.on_peer_fault(self, source, str(fault))

    def restore_backup(self, backup):
        """Restore as the product does: the chain, but neither the vote log nor the recovery file."""
        self.crash()
        self.note("restores a backup of height", 0 if backup is None else backup.tip)
        self.disk.wipe() if backup is None else self.disk.truncate(backup)
        self.disk.promises = DiskPromises(self.effect)
        self.recovery_disk = RecoveryDisk(self)

    def operate(self, request):
        """Run an operator's request in the host's loop."""

        async def run():
            with contextlib.suppress(Refused):
                await request()

        if self.alive:
            self.loop.enter(lambda: self.loop.create_task(run()).add_done_callback(self._ended))


@dataclass
class RecoveryCheckers(Checkers):
    """Keeps the usual records separately for each generation, and checks the invariants of ADR 100."""

    generations: dict = field(default_factory=dict)
    blocks: dict = field(default_factory=dict)
    """The height, generation and time of every block that an honest host committed, by hash."""
    approved: dict = field(default_factory=dict)
    """The plan that each host approved, by host and generation."""
    certified: dict = field(default_factory=dict)
    """The plan of each generation."""
    lossless: dict = field(default_factory=dict)
    """The plans for which some host holds a certificate that rules out lost blocks."""

    def _select(self, host):
        store = host.executor.store
        generation = certified_in(store.certificate(store.tip.height))
        if generation not in self.generations:
            self.generations[generation] = {}, {}, {}, Model(self.founding)
        self.agreed, self.roots, self.executed, self.model = self.generations[generation]
        return generation

    def compare(self, host):
        generation, tip = self._select(host), host.executor.store.tip
        self.blocks[tip.block_hash] = tip.height, generation, tip.time_ms
        super().compare(host)

    def on_commit(self, host, commit, before):
        chain, block = host.executor.store, commit.block
        generation = certified_in(chain.certificate(block.height))
        self.blocks[block.hash] = block.height, generation, block.header.time_ms
        if not admits(before.recoveries, block.height, generation):
            self.fail("generation", f"host {host.index} commits a discarded block at height {block.height}")
        if generation != certified_in(chain.certificate(block.height - 1)):
            plan = self.certified.get(generation)
            if plan is None or plan.block_hash != block.header.parent:
                self.fail("generation", f"generation {generation} does not start at a certified base block")
        if block.height == chain.tip.height:
            super().on_commit(host, commit, before)

    def on_send(self, host, message):
        super().on_send(host, message)
        if isinstance(message, Decided):
            return
        generation = generation_of(message.view)
        if generation and generation not in self.certified:
            self.fail("generation", f"host {host.index} votes in a generation without a certificate")
        if not admits(host.executor.context.recoveries, message.height, generation):
            self.fail("generation", f"host {host.index} votes in a generation that a recovery has ended")

    def on_saved(self, host, state):
        if state.pending is not None:
            plan = state.pending.plan
            if self.approved.setdefault((host.index, plan.generation), plan) != plan:
                self.fail("approval", f"host {host.index} approves two plans of one generation")
            if host.alive and host.replica.can_vote:
                self.fail("approval", f"host {host.index} approves a recovery and keeps voting")
        for recovery in state.recoveries:
            plan = recovery.plan
            if self.certified.setdefault(plan.generation, plan) != plan:
                self.fail("approval", f"generation {plan.generation} has two certified plans")
            if not recovery.may_have_lost_blocks:
                self.lossless[plan] = None

    def require_losses_named(self, host):
        """Check that a recovery names every committed block that the final chain lacks, and holds releases for it."""
        chain, recoveries = host.executor.store, host.recovery.state.recoveries
        for block_hash, (height, generation, time_ms) in self.blocks.items():
            if height > chain.tip.height or chain.header(height).hash == block_hash:
                continue
            naming = [
                one
                for one in self.certified.values()
                if one.generation > generation and one.time_ms < time_ms
            ]
            if all(plan in self.lossless for plan in naming):
                self.fail("loss", f"a block of height {height} is gone, and no recovery reports a loss")
            if recoveries[-1].plan in naming and not host.recovery.unconfirmed:
                self.fail(
                    "hold", f"host {host.index} would release records although height {height} was lost"
                )


class RecoverySchedule(Schedule):
    """One or two disasters, each followed by a recovery."""

    def __init__(self, seed, nodes, hosts=RecoveringHost):
        self.outcome = Outcome(seed, nodes, kind="recovery")
        self.world = World(f"consilium/recovery/{nodes}/{seed}")
        self.real_keys, self.liars, self.healed = seed % REAL_KEYS_EVERY == 0, 0, False
        self.cluster = cluster = Cluster(self.world, [hosts] * nodes, nodes, ReplicaConfig(), self.real_keys)
        cluster.checkers = RecoveryCheckers(
            self.world, cluster.founding, cluster.clients.made, honest=cluster.checkers.honest
        )
        self.recorded = []
        self.certificates = []
        self.last_disaster = None
        self.before = 0
        cluster.network.filters.append(self._record)
        for host in cluster.hosts:
            host.disk.remember()
            host.clock_ms = self.world.rng.randint(-800, 800)

    def _run(self):
        world, rng, cluster = self.world, self.world.rng, self.cluster
        for host in cluster.hosts:
            host.start()
        world.after(300, self._work)
        world.after(300, self._replay)
        for _ in range(rng.choice((1, 1, 2))):
            self._advance(cluster.hosts, rng.randint(4, 8))
            self._recover(self._disaster())
        self.healed = True
        self._settle()

    # Replays

    def _record(self, source, target, packet):
        if packet.kind == Kind.RECOVERY:
            self.certificates[:] = [(source, packet)]
        if packet.kind in REPLAYED:
            self.recorded.append((source, packet))
            if len(self.recorded) > RECORDED_MAX:
                del self.recorded[self.world.rng.randrange(RECORDED_MAX)]
        return False

    def _replay(self):
        """Deliver an old vote or certificate again. Old notices, which carry approvals, are rarer."""
        if self.healed:
            return
        rng, hosts = self.world.rng, self.cluster.hosts
        if self.recorded:
            source, packet = rng.choice(self.recorded)
            target = rng.choice(hosts)
            if target.index != source and (packet.kind != Kind.RECOVERY_NOTICE or not rng.randrange(4)):
                self.cluster.bites[f"replayed-{Kind(packet.kind).name.lower()}"] += 1
                target.deliver(source, hosts[source].life, target.life, packet)
        self.world.after(REPLAY_EVERY_MS, self._replay)

    # The disaster

    def _advance(self, hosts, blocks):
        goal = max(host.tip for host in hosts) + blocks
        if not self.world.run_until(
            self.world.now + RECOVERED_WITHIN_MS, lambda: min(h.tip for h in hosts) >= goal
        ):
            raise Violated(
                "progress", f"the chain does not grow; tips {[host.tip for host in self.cluster.hosts]}"
            )

    def _isolate(self, group, by):
        for host in self.cluster.hosts:
            for member in group if host not in group else ():
                self.cluster.network.change_link(host.index, member.index, by)
                self.cluster.network.change_link(member.index, host.index, by)

    def _disaster(self):
        """Restore more than f hosts at once, and return the members that stay offline during the recovery."""
        world, rng, hosts = self.world, self.world.rng, self.cluster.hosts
        if self.last_disaster is None or rng.randrange(2):
            self.last_disaster = self._draw_disaster()
        else:
            self.outcome.faults["same-backups-again"] += 1
        absent, backups = self.last_disaster
        for host in absent:
            host.crash()
        for host, backup in backups.items():
            host.restore_backup(backup)
        self.outcome.faults[f"restored-{len(backups)}"] += 1
        self.outcome.faults["absent"] += len(absent)
        for host in hosts:
            if host not in absent:
                world.after(rng.randint(0, 500), host.start)
        world.run_until(world.now + 600)
        for source, packet in self.certificates[-1:]:
            for target in backups:
                if target.index != source:
                    target.deliver(source, hosts[source].life, target.life, packet)
        world.run_until(world.now + rng.choice((0, 2_000)))
        return absent

    def _draw_disaster(self):
        """Return the absent members and each victim's backup."""
        world, rng, hosts = self.world, self.world.rng, self.cluster.hosts
        validators = hosts[0].executor.context.validators
        spare = validators.n - validators.quorum
        shuffled = rng.sample(hosts, len(hosts))
        absent = shuffled[: rng.choice((0, spare))]
        victims = shuffled[len(absent) :][: rng.randint(spare + 1, len(hosts))]
        if absent and rng.randrange(2):
            # The survivors that stay online miss the last blocks.
            behind = shuffled[len(absent) + len(victims) :][:spare]
            self._isolate(behind, 1)
            self._advance([host for host in hosts if host not in behind], rng.randint(1, 3))
            self._isolate(behind, -1)
        else:
            world.run_until(world.now + rng.randint(0, 400))
        return absent, {host: rng.choice(host.disk.copies or [None]) for host in victims}

    def _return_early(self, absent, present):
        """Start the absent members as soon as the others know the certificate. They learn of it only later."""
        if self.healed or all(host.alive for host in absent):
            return
        if not all(host.alive and host.executor.context.generation > self.before for host in present):
            self.world.after(5, self._return_early, absent, present)
            return
        self.outcome.faults["returned-early"] += 1
        until_ms, deaf = self.world.now + 3_000, [host.index for host in absent]
        self.cluster.network.filters.append(
            lambda source, target, packet: (
                self.world.now < until_ms
                and (packet.kind == Kind.CONSENSUS or (packet.kind in KINDS and target in deaf))
            )
        )
        for host in absent:
            host.start()

    # The recovery

    def _recover(self, absent):
        world, rng, cluster = self.world, self.world.rng, self.cluster
        present = [host for host in cluster.hosts if host not in absent]
        before = self.before = max(cluster.checkers.certified, default=0)
        if rng.randrange(2):
            self._return_early(absent, present)
        if rng.randrange(3) == 0:
            # Hasty operators approve whatever their own node holds, on both sides of a partition.
            self.outcome.faults["competing"] += 1
            side = rng.sample(present, rng.randint(1, len(present) - 1)) if len(present) > 1 else []
            self._isolate(side, 1)
            for host in present:
                world.after(rng.randint(0, 2_500), self._approve, host)
            world.run_until(world.now + 3_000)
            self._isolate(side, -1)
        if rng.randrange(2):
            cluster.network.weather = Weather(delay_max_ms=80, loss=50, duplication=50, reordering=50)
        for host in rng.sample(present, rng.randint(0, min(2, len(present)))):
            world.after(rng.randint(0, SPREAD_MS_MAX), setattr, host, "crash_in", rng.randint(0, 12))

        def is_running():
            tips = [host.executor.store for host in present]
            return all(
                certified_in(one.certificate(one.tip.height - 1 if one.tip.height else 0)) > before
                for one in tips
            )

        deadline = world.now + RECOVERED_WITHIN_MS
        while not is_running() or any(host.recovery.is_halted for host in present):
            if world.now > deadline:
                raise Violated(
                    "progress", f"the recovery does not finish; tips {[host.tip for host in present]}"
                )
            world.run_until(world.now + 10_000, lambda: len({host.tip for host in present}) == 1)
            spread_ms = rng.choice((20, 1_500, SPREAD_MS_MAX))
            for host in present:
                world.after(rng.randint(0, spread_ms), self._approve_if_halted, host, present)
            world.run_until(world.now + SPREAD_MS_MAX)
            world.run_until(world.now + OPERATOR_EVERY_MS, is_running)
        cluster.network.weather = CALM
        for host in cluster.hosts:
            host.crash_in = None
            host.start()
        if not world.run_until(world.now + RECOVERED_WITHIN_MS, self._all_vote):
            raise Violated("progress", f"not all members return; tips {[host.tip for host in cluster.hosts]}")

    def _approve(self, host):
        host.operate(lambda: host.recovery.approve(host.executor.context.parent.hash))

    def _approve_if_halted(self, host, present):
        """Approve under the conditions for which the command waits."""
        if (
            all(one.alive for one in present)
            and host.recovery.is_halted
            and host.tip == max(one.tip for one in present)
        ):
            self._approve(host)

    def _all_vote(self):
        hosts = self.cluster.hosts
        plans = {host.recovery.state.plans for host in hosts}
        return len(plans) == 1 and all(host.alive and host.speaks and host.replica.can_vote for host in hosts)

    def _settle(self):
        world, cluster, checkers = self.world, self.cluster, self.cluster.checkers
        self._must_progress()
        world.run_until(world.now + 3_000)
        for host in cluster.hosts:
            checkers.compare(host)
            checkers.require_losses_named(host)
        cluster.bites["held"] += any(host.recovery.unconfirmed for host in cluster.hosts)
        cluster.bites["lossless"] += bool(checkers.lossless)
        for host in cluster.hosts:
            host.operate(host.recovery.confirm)
        if not world.run_until(
            world.now + 10_000, lambda: not any(one.recovery.unconfirmed for one in cluster.hosts)
        ):
            raise Violated("progress", "releases do not resume after all operators have confirmed")
        checkers.same_again(world.rng.choice(cluster.hosts))


def run_recovery(seed, nodes, story=False):
    """Run one recovery schedule."""
    return RecoverySchedule(seed, nodes).run(story)
