"""Schedules in which a network grows from its founders, while members lose disks and restore old backups.

The seed selects the number of founders and a sequence of incidents. Every incident ends with all members connected, and
with a recovery if the chain has halted. The hosts also compare their chains, and only one that a schedule has put on a
fork may stop.
"""

from consilium.consensus.generations import generation_of
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.restart import LOSSES, STATUS_BYTES_MAX, Status, VoteLogState
from consilium.contracts.network import ballot
from consilium.ledger import codec
from consilium.node.consensus.forks import CAPABILITY, Forked, ForkWatch
from consilium.node.peers.messages import Kind
from consilium.testkit.simulation.links import CALM, Weather
from tests.simulation.checkers import Violated
from tests.simulation.cluster import Cluster
from tests.simulation.recovery import RecoveringHost, RecoveryCheckers, RecoverySchedule
from tests.simulation.schedule import REAL_KEYS_EVERY, Outcome
from tests.simulation.traffic import require_quiet
from tests.simulation.world import World

WITHIN_MS = 120_000
RECONNECT_MS = 30
"""A restart takes this long. A real process never receives the response to a request of its previous life."""
STORED_WITHIN_MS = 300
"""A host that has seen a forgotten vote must have stored its loss after this time."""


class GrowingHost(RecoveringHost):
    """A host that watches for forks. It notes what it has learned of its forgotten votes, apart from the product."""

    def __init__(self, cluster, index, key):
        super().__init__(cluster, index, key)
        self.fork = None
        self.floors = {}
        """The lowest height at which this disk may vote, by generation."""

    def new_fork_watch(self):
        self.forks = ForkWatch(
            executor=self.executor,
            replica=self.replica,
            sender=self,
            capabilities_of=lambda peer: CAPABILITY,
            names=dict,
        )
        return self.forks

    def more_tasks(self):
        vote_from = self.inbox.vote_from

        def check_and_vote_from(floor):
            self._check_verdict(self.restart.verdict)
            vote_from(floor)

        self.inbox.vote_from = check_and_vote_from
        votes = self.disk.promises.durable()
        self.logged_height = 0 if votes is None else votes.height
        return [*super().more_tasks(), self.forks.run()]

    def _check_verdict(self, verdict):
        checkers, generation = self.cluster.checkers, self.executor.context.generation
        self.note("finds its vote log", verdict.memory.value, "and votes from", verdict.floor)
        self.cluster.bites[f"log-{verdict.memory.value}"] += 1
        if verdict.floor < self.floors.get(generation, 0):
            checkers.fail(
                "floor", f"host {self.index} resumes at {verdict.floor}, where it knew of lost votes"
            )
        if verdict.memory is VoteLogState.FOUNDING and any(vote[0] == self.index for vote in checkers.said):
            checkers.fail("founding", f"host {self.index} has voted, and founds the network again")
        if verdict.memory in LOSSES:
            self.floors[generation] = verdict.floor

    async def receive(self, source, packet):
        if packet.kind == Kind.STATUS and self.restart.verdict is None and self.logged_height:
            for vote in codec.decode(packet.body, Status, STATUS_BYTES_MAX).said:
                if vote.height > self.logged_height:
                    self.world.after(STORED_WITHIN_MS, self._note_forgotten_vote, self.life, vote)
        await super().receive(source, packet)

    def _note_forgotten_vote(self, life, vote):
        if life == self.life:
            generation = generation_of(vote.view)
            self.floors[generation] = max(vote.height + 1, self.floors.get(generation, 0))

    def _restart(self, life):
        if life == self.life:
            self.crash()
            self.world.after(RECONNECT_MS, self.start)

    def failed(self, error):
        if isinstance(error, Forked):
            self.fork = error
        super().failed(error)

    def take_image(self):
        self.disk.copy(self.tip)
        return self.disk.copies[-1]

    def restore_backup(self, backup):
        super().restore_backup(backup)
        self.floors = {}

    def restore_image(self, image):
        """Put back a copy of the whole disk, whose vote log looks intact."""
        self.restore_backup(image)
        self.disk.restore(image)
        self.cluster.checkers.on_restored(self)


class GrowthSchedule(RecoverySchedule):
    """A founding, admissions and incidents."""

    def __init__(self, seed, nodes):
        self.outcome = Outcome(seed, nodes, kind="growth")
        self.world = World(f"consilium/growth/{nodes}/{seed}")
        self.real_keys, self.liars, self.healed = seed % REAL_KEYS_EVERY == 0, 0, False
        self.size = self.founder_count = min(nodes, self.world.rng.choice((1, 1, 1, 2, 3, nodes)))
        self.cluster = cluster = Cluster(
            self.world, [GrowingHost] * nodes, self.size, ReplicaConfig(), self.real_keys
        )
        cluster.checkers = RecoveryCheckers(
            self.world, cluster.founding, cluster.clients.made, honest=cluster.checkers.honest
        )
        self.backups = {host: [None] for host in cluster.hosts}
        self.holds_blocks = False
        cluster.network.filters.append(
            lambda source, target, packet: self.holds_blocks and packet.kind == Kind.BLOCKS
        )

    @property
    def validators(self):
        return self.cluster.hosts[: self.size]

    @property
    def spare_count(self):
        """The number of validators that the chain does not need."""
        return self.size - (self.size + (self.size - 1) // 3 + 2) // 2

    def _run(self):
        rng = self.world.rng
        self._found()
        for _ in range(rng.choice((1, 1, 2))):
            for _ in range(rng.randint(0, 3)):
                self._admit()
            incidents = [self._lose_disks] * 2
            if self.spare_count:
                incidents += [self._restore_image] * 2
            if self.founder_count == 1 and self.size > 1 and not self.cluster.checkers.certified:
                incidents.append(self._fork_founder)
            rng.choice(incidents)()
            self._rejoin()
        self.healed = True
        self._must_progress()
        for host in self.cluster.hosts:
            self.cluster.checkers.compare(host)
            self.cluster.checkers.require_losses_named(host)
        require_quiet(self.cluster)

    def _work(self):
        """Submit at a slow pace, because blocks are the main cost of a schedule."""
        if not self.healed:
            if running_hosts := [host for host in self.validators if host.alive]:
                self.cluster.submit(self.world.rng.choice(running_hosts))
            self.world.after(self.world.rng.choice((600, 2_000, 4_000)), self._work)

    def _wait(self, condition, problem):
        if not self.world.run_until(self.world.now + WITHIN_MS, condition):
            raise Violated("progress", f"{problem}; tips {[host.tip for host in self.cluster.hosts]}")

    def _pass(self, *durations_ms):
        self.world.run_until(self.world.now + self.world.rng.choice(durations_ms))

    def _found(self):
        rng = self.world.rng
        late_founders = rng.sample(self.validators, rng.randint(0, self.spare_count))
        early_founders = [host for host in self.validators if host not in late_founders]
        for host in early_founders:
            self.world.after(rng.randint(0, 250), host.start)
        self.world.after(300, self._work)
        self._advance(early_founders, 1)
        if late_founders:
            self.outcome.faults["late-founder"] += 1
            self._lose_disks()
        self._rejoin()

    def _admit(self):
        """Take backups, and vote the next host in."""
        cluster = self.cluster
        if self.size == len(cluster.hosts):
            return
        voters, newcomer = [host for host in self.validators if host.alive], cluster.hosts[self.size]
        for host in voters:
            self.backups[host].append(host.take_image())
        self.world.note("-- the validators admit host", newcomer.index)
        self.outcome.faults["admission"] += 1
        newcomer.start()
        change = ballot.AddValidator(newcomer.key.public, cluster.clients.institutions[newcomer.index])
        name, tip_ms = self.world.rng.randbytes(16), voters[0].executor.store.tip.time_ms
        proposal = cluster.clients.propose(voters[0].index, change, name, tip_ms)
        voters[0].submit(proposal)
        self._wait(lambda: voters[0].executor.store.place_of(proposal.id), "the proposal is not committed")
        for host in self.validators[: self.size]:
            if host is not voters[0]:
                voters[0].submit(cluster.clients.vote(host.index, name, tip_ms))
        self._wait(
            lambda: all(
                newcomer.key.public in host.executor.context.validators for host in (*voters, newcomer)
            ),
            "the newcomer does not become a validator",
        )
        self.size += 1

    # Incidents

    def _lose_disks(self):
        """Wipe or restore some hosts, and start them repeatedly while they reach only a part of the network."""
        rng, hosts = self.world.rng, self.validators
        started_hosts = [host for host in hosts if host.life]
        too_many = self.spare_count + 1
        victims = rng.sample(started_hosts, rng.choice((1, too_many, rng.randint(1, len(started_hosts)))))
        if self.founder_count == 1 and hosts[0] not in victims and rng.randrange(2):
            victims[0] = hosts[0]
        survivors = [host for host in started_hosts if host not in victims]
        if self.spare_count and survivors and started_hosts == hosts and rng.randrange(2):
            self.outcome.faults["lagging-peer"] += 1
            survivors.pop(rng.randrange(len(survivors))).crash()
            self._advance(survivors + victims, 4)
        for host in victims:
            # If nobody keeps the chain, the operators recover the newest validator set only from recent backups.
            backup = rng.choice(self.backups[host]) if survivors else host.take_image()
            self.outcome.faults["lost-disk" if backup is None else "backup"] += 1
            host.restore_backup(backup)
        if rng.randrange(3) == 0:
            self.cluster.network.weather = Weather(delay_max_ms=80, loss=50, duplication=50, reordering=50)
        for _ in range(rng.choice((1, 1, 2, 3))):
            self._restart_without(
                victims, rng.sample(survivors, rng.choice((len(survivors), len(survivors) // 2)))
            )
        self.cluster.network.weather = CALM

    def _restart_without(self, victims, distant_hosts):
        self.outcome.faults["restart"] += 1
        self._isolate(distant_hosts, 1)
        for host in victims:
            host.crash()
        self._pass(RECONNECT_MS)
        for host in self.validators:
            host.start()
        self._pass(100, 900, 2_500)
        self._isolate(distant_hosts, -1)

    def _restore_image(self):
        """Put back one host's disk image beside a lagging peer. It restarts without the peers that show its votes."""
        rng = self.world.rng
        self.outcome.faults["disk-image"] += 1
        victim, lagging_host = rng.sample(self.validators, 2)
        lagging_host.crash()
        self._pass(50)
        image, recovery_state = victim.take_image(), victim.recovery_disk.state
        if rng.randrange(3):
            self._admit()
        informed_hosts = [host for host in self.validators if host not in (victim, lagging_host)]
        self._advance([victim, *informed_hosts], 3)
        victim.restore_image(image)
        victim.recovery_disk.state = recovery_state
        self.holds_blocks = True
        self._pass(RECONNECT_MS)
        lagging_host.start()
        victim.start()
        self._pass(900)
        self._restart_without([victim], informed_hosts)
        self.holds_blocks = False

    def _fork_founder(self):
        """Run the founder alone from an image of its time as the sole validator. Only it may stop on reconnecting."""
        (founder, *others), checkers = self.validators, self.cluster.checkers
        self.outcome.faults["forked-founder"] += 1
        image = self.backups[founder][1]
        founder.restore_image(image)
        founder.honest, checkers.honest = False, tuple(host.key.public for host in self.cluster.hosts[1:])
        self._isolate([founder], 1)
        founder.start()
        self._advance([founder], self.world.rng.choice((2, 2, 10)))
        self._isolate([founder], -1)
        self._wait(lambda: not founder.alive, "the founder keeps running on its fork")
        if founder.fork is None or not image.tip <= founder.fork.common_height <= image.tip + 1:
            raise Violated("fork", "the founder stops without naming the last common block")
        if not all(host.forks.status()["warning"] for host in others):
            raise Violated("fork", "a member raises no alarm")
        founder.restore_backup(None)
        founder.honest, founder.fork = True, None
        self._pass(RECONNECT_MS)

    def _rejoin(self):
        """Run until all validators vote again. The operators approve a recovery if the chain has halted."""
        hosts, deadline_ms = self.validators, self.world.now + WITHIN_MS
        for host in hosts:
            host.start()
        while not self.world.run_until(self.world.now + 3_000, self._all_vote):
            if self.world.now > deadline_ms:
                raise Violated("progress", f"not all members return; tips {[host.tip for host in hosts]}")
            if all(host.recovery.is_halted and host.tip == hosts[0].tip for host in hosts):
                self.outcome.faults["recovery"] += 1
                for host in hosts:
                    self._approve(host)
        self._advance(hosts, 1)

    def _all_vote(self):
        hosts = self.validators
        return len({host.recovery.state.plans for host in hosts}) == 1 and all(
            host.alive and host.speaks and host.replica.can_vote for host in hosts
        )

    def _must_progress(self):
        self.cluster.hosts = self.cluster.honest = self.validators
        super()._must_progress()


def run_growth(seed, nodes, story=False):
    """Run one growth schedule."""
    return GrowthSchedule(seed, nodes).run(story)
