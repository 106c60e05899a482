"""Record what the simulator's honest validators do, and write it as the steps that `trace.pml` checks."""

from collections import defaultdict
from dataclasses import dataclass, field
from unittest import mock

from consilium.consensus import restart
from consilium.consensus.generations import first_view, generation_of
from consilium.consensus.io import Decide, Persist, VoteFloor
from consilium.consensus.messages import Commit, Decided, ViewChange
from consilium.consensus.promise import NEW_LOG, STALE_LOG
from consilium.node.consensus import restart as node_restart
from tests.simulation.host import Host
from tests.simulation.recovery import RecoveringHost, RecoverySchedule
from tests.simulation.schedule import Schedule

VALIDATORS_MAX = 6
FIELDS = 10


class View(int):
    """A view. The trace renumbers the views of each height from 0."""


@dataclass(frozen=True)
class Step:
    """One step. `place` is its generation and height, or None if it concerns all heights, as a restart does."""

    name: str
    host: int
    fields: tuple
    place: tuple[int, int] | None = None
    votes: object = None


@dataclass
class Trace:
    """The steps of one schedule."""

    steps: list[Step] = field(default_factory=list)
    contexts: dict = field(default_factory=dict)
    """The first context that a replica had at each place."""
    chosen_sets: dict = field(default_factory=dict)
    """By block hash, the validators that the block's execution chose for the height after next."""
    judged: dict = field(default_factory=dict)
    """By the id of a verdict, the verdict and the arguments of `restart.judge` that gave it."""
    cluster: object = None

    def mask(self, keys):
        return sum(1 << self.cluster.index_of[key] for key in set(keys))

    def judge(self, vote_log, statuses, validator_sets, requester):
        verdict = restart.judge(vote_log, statuses, validator_sets, requester)
        self.judged[id(verdict)] = verdict, vote_log, dict(statuses), validator_sets
        return verdict


class Traced:
    """A mixin for a host, which records its replica's steps in `trace`."""

    trace: Trace
    has_lost_log = False

    def record(self, name, *fields, place=None, votes=None):
        self.trace.steps.append(Step(name, self.index, fields, place, votes))

    def lose_memory(self, how):
        self.has_lost_log |= how != "truncated" or not self.disk.copies
        super().lose_memory(how)

    def restore_backup(self, backup):
        self.has_lost_log = True
        super().restore_backup(backup)

    def _boot(self):
        super()._boot()
        self.record("Started", self.has_lost_log, votes=self.disk.promises.durable())
        self.has_lost_log = False
        step = self.replica.step

        def traced_step(event, now):
            if isinstance(event, VoteFloor):
                self.record_verdict(event.height)
            effects = step(event, now)
            for effect in effects:
                self.record_effect(effect, self.replica._round.context)
            return effects

        self.replica.step = traced_step

    def record_verdict(self, floor):
        """Record the floor, the log's height (0 if there is none), and what the answers said and who gave them."""
        _, vote_log, statuses, validator_sets = self.trace.judged[id(self.restart.verdict)]
        votes, mask = [vote for status in statuses.values() for vote in status.votes], self.trace.mask
        own_tip, top = statuses[self.key.public].tip, max(status.tip for status in statuses.values())
        self.record(
            "Verdict",
            floor,
            0 if vote_log is None else vote_log.height,
            all(restart.covers(vote_log, vote) for vote in votes),
            top,
            max((vote.height for vote in votes), default=0),
            mask(key for key, status in statuses.items() if status.has_vote_log),
            top == 0 if vote_log == NEW_LOG else vote_log not in (None, STALE_LOG),
            mask(validator_sets[0].keys),
            mask(validator_sets[1].keys),
            mask(key for key, status in statuses.items() if status.tip <= own_tip),
        )

    def record_effect(self, effect, context):
        if isinstance(effect, Decide):
            place = generation_of(effect.certificate.view), context.height
            self.trace.contexts.setdefault(place, context)
            self.record("Decide", View(effect.certificate.view), effect.block.hash, place=place)
        elif isinstance(effect, Persist):
            votes = effect.promise.votes
            place = generation_of(votes.view), votes.height
            self.trace.contexts.setdefault(place, context)
            name = "Commit" if votes.commit else "Prepare" if votes.prepare else "ViewChange"
            is_suspended = self.record_recoveries(place)
            self.record(
                name, self.trace.mask(context.validators.keys), is_suspended, place=place, votes=votes
            )

    def record_recoveries(self, place):
        """Record the generation's certificate, and return whether the host has approved a later generation."""
        if not isinstance(self, RecoveringHost):
            return False
        state, mask = self.recovery_disk.state, self.trace.mask
        for recovery in state.recoveries:
            if recovery.plan.generation == place[0]:
                self.record(
                    "Certificate",
                    mask(approval.validator for approval in recovery.approvals),
                    mask(approval.validator for approval in recovery.approvals if approval.witness),
                    mask(validator.key for validator in recovery.validators),
                    recovery.may_have_lost_blocks,
                    place=place,
                )
        return state.pending is not None and state.pending.plan.generation > place[0]

    def speak(self, message, body=None):
        """Record the vote's kind, view and content, with the vote log that is on the disk at this moment."""
        if not isinstance(message, Decided):
            start = View(first_view(generation_of(message.view)))
            if not isinstance(message, ViewChange):
                kind = "Commit" if isinstance(message, Commit) else "Prepare"
                content = start, message.block_hash
            elif message.prepared is None:
                kind, content = "ViewChange", (start, None)
            else:
                kind = "ViewChange"
                content = View(message.prepared.certificate.view), message.prepared.block.hash
            place, votes = (generation_of(message.view), message.height), self.disk.promises.durable()
            self.record("Broadcast", kind, View(message.view), *content, place=place, votes=votes)
        super().speak(message, body)

    def committed(self, commit):
        store = self.executor.store
        if store.tip.height == commit.block.height:
            self.trace.chosen_sets[commit.block.hash] = store.validators(store.tip.next_validators_hash)
        super().committed(commit)


def record(seed, nodes, *, recovery=False):
    """Run a schedule, and return its trace and its outcome."""
    trace = Trace()
    hosts = type("TracedHost", (Traced, RecoveringHost if recovery else Host), {"trace": trace})
    schedule = (RecoverySchedule if recovery else Schedule)(seed, nodes, hosts)
    trace.cluster = schedule.cluster
    with mock.patch.object(node_restart, "judge", trace.judge):
        return trace, schedule.run()


def promela(trace):
    """Return the text of `steps.pml`."""
    positions = defaultdict(list)
    for position, step in enumerate(trace.steps):
        positions[step.place].append(position)
    restarts = positions.pop(None)
    lines, views_max, blocks_max = [], 2, 1
    for place, own_positions in sorted(positions.items()):
        earlier_restarts = [position for position in restarts if position < own_positions[-1]]
        steps = [trace.steps[position] for position in sorted(own_positions + earlier_restarts)]
        rows = [(step.name, step.host, _fields(step, place)) for step in steps]
        values = [value for _, _, fields in rows for value in fields]
        views = sorted({first_view(place[0]), *(value for value in values if isinstance(value, View))})
        blocks = [None, *dict.fromkeys(value for value in values if isinstance(value, bytes))]
        views_max, blocks_max = max(views_max, len(views)), max(blocks_max, len(blocks) - 1)
        for name, host, fields in (*_beginning(trace, place, views), *rows):
            numbers = [_number(value, views, blocks) for value in fields] + [0] * (FIELDS - len(fields))
            lines.append(f"steps ! {name}, {host}, {', '.join(map(str, numbers))};")
    sizes = {"N": len(trace.cluster.hosts), "VIEWS": views_max, "BLOCKS": blocks_max}
    assert sizes["N"] <= VALIDATORS_MAX
    # The last step starts an empty height, and is received only after all others have been checked.
    ending = [f"steps ! Begin, 0{', 0' * FIELDS};", 'printf("all steps checked\\n")', "}"]
    definitions = [f"#define {name} {size}" for name, size in sizes.items()]
    return "\n".join([*definitions, "active proctype Simulator() {", *lines, *ending])


def _beginning(trace, place, views):
    context, cluster = trace.contexts[place], trace.cluster
    validators = trace.chosen_sets.get(context.parent.parent, context.validators)
    byzantine = trace.mask(host.key.public for host in cluster.hosts if not host.honest)
    yield "Begin", 0, (place[1], trace.mask(validators.keys), byzantine, place[0] == 0)
    for view in views:
        yield "Primary", cluster.index_of[context.primary(view)], (View(view),)


def _fields(step, place):
    """Return a step's fields. If it has a vote log of this place, the log follows the first four."""
    votes = step.votes
    log_place = None if votes is None else (generation_of(votes.view), votes.height)
    if step.name == "Started" and log_place is not None and log_place > place:
        return (True,)  # The log has moved on, and the floor keeps the validator from voting here again.
    if log_place != place:
        return step.fields
    prepared = () if votes.prepared is None else (View(votes.prepared.view), votes.prepared.block_hash)
    padding = (0,) * (4 - len(step.fields))
    return (*step.fields, *padding, View(votes.view), votes.changed, votes.prepare, votes.commit, *prepared)


def _number(value, views, blocks):
    if isinstance(value, str):
        return value  # The model defines this name.
    if isinstance(value, View):
        return views.index(value)
    return blocks.index(value) if value is None or isinstance(value, bytes) else int(value)
