"""What an action works with: the network, the model, and each person's wallet and connections."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from contextvars import ContextVar
from typing import Any, Concatenate, Final

import aiohttp

from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry
from consilium.testkit.simulation.backlog import Backlogs
from consilium.testkit.simulation.callers import Caller, HttpRefusal
from consilium.testkit.simulation.declarations import DRAINED, ONLY_ALLOWED, Violation, require
from consilium.testkit.simulation.facts import is_disturbed, watch_prediction
from consilium.testkit.simulation.loop import simulated_loop
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.simulation.model import Answer, Disclosure, Fact, Item, Model, Person
from consilium.testkit.simulation.network import Institution, Network

UNANSWERED: Final = (aiohttp.ClientError, TimeoutError)
REFUSALS: Final = (Refused, HttpRefusal, ConnectionError, *UNANSWERED)
"""The errors that a client may get while a fault is in effect. Only a fault explains a missing answer."""
DRAIN_POLL: Final = Retry(first_s=0.02, max_s=0.5, within_s=120.0)

supplied_markers: ContextVar[frozenset[str]] = ContextVar("supplied markers", default=frozenset())
"""The markers that the running request itself contains."""


class World:
    """The state of one run. Each method that takes a name raises Skip if the name is unknown.

    Attributes:
        wallets: Each person's current wallet.
        identities: The ledger id of each person and institution.
        stack: Closes an action's resources at the end of the run.
        next_fault: A fault that happens during the next step, with its delay in seconds.
        violations: The violations so far. The run ends after the step in which the first one occurs.
    """

    def __init__(self, network: Network, stack: AsyncExitStack, violations: list[Violation]) -> None:
        self.network = network
        self.model = Model(wall_ms, lambda name: network.institutions[name].has_left)
        self.stack = stack
        self.violations = violations
        self.wallets: dict[str, Wallet] = {}
        self.identities = {name: institution.identity for name, institution in network.institutions.items()}
        self._is_interrupting = False
        self.next_fault: tuple[float, Callable[[], Awaitable[None]]] | None = None
        self._backlogs = stack.enter_context(closing(Backlogs()))
        self._callers: dict[str, Caller] = {}
        self._states: dict[Callable[..., Any], Any] = {}
        self._set_up_locks: dict[object, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._acknowledged_changes: dict[Fact, Answer] = {}

    # People and institutions

    def person(self, name: str) -> Person:
        """Return the model's entry for a person."""
        return require(self.model.people.get(name))

    def identity(self, name: str) -> bytes:
        """Return the ledger id of a person or an institution."""
        return require(self.identities.get(name))

    def institution(self, name: str) -> Institution:
        """Return a member by its own name, or by the name of a person whom it enrolled or employs."""
        institutions = self.network.institutions
        institution = institutions.get(name) or institutions[self.person(name).institution]
        require(not institution.has_left)
        return institution

    def gateway_time_ms(self, member: str) -> int:
        """Return the time on the clock of a member's gateway, which may be wrong."""
        error_s = simulated_loop().clock_errors_s.get(f"{member}'s gateway", 0)
        return self.model.now_ms() + int(error_s * 1_000)

    @property
    def members(self) -> list[str]:
        """The names of the institutions that have not left."""
        return [member.name for member in self.network.members]

    @property
    def nodes(self) -> list[RpcClient]:
        """A client without a token for each member's node."""
        return [member.public_rpc for member in self.network.members]

    def add_person(self, person: Person, wallet: Wallet) -> None:
        """Add a person whom the ledger has enrolled."""
        self.model.people[person.name] = person
        self.wallets[person.name], self.identities[person.name] = wallet, wallet.identity

    def patient(self, name: str) -> Session:
        """Return the session of a patient who can act, or skip the action."""
        require(self.model.is_active(name))
        return self.session(name)

    # Calling the product

    def session(self, name: str, at: str = "") -> Session:
        """Return a person's session at a member's node, by default their own. Use `call` for anything that reads."""
        home = self.network.institutions[self.person(name).institution]
        institution = self.institution(at) if at else self.network.members[0] if home.has_left else home
        return self.network.session(institution, self.wallets[name], self.identities[name])

    async def call[**P, T](
        self,
        name: str,
        function: Callable[Concatenate[Session, P], Awaitable[T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """Call an SDK function with a person's session, and scan its result or its error."""
        try:
            result = await function(self.session(name), *args, **kwargs)
        except Refused as refusal:
            self.receive(name, refusal.detail, function.__name__)
            raise
        self.receive(name, result, function.__name__)
        return result

    def http(self, name: str) -> Caller:
        """Return a staff member's client at their employer's gateway."""
        institution = self.institution(name)
        if name not in self._callers or self._callers[name].institution is not institution:
            self._callers[name] = self.caller(name, institution, subject=name.lower())
        return self._callers[name]

    def caller(self, name: str, institution: Institution, *, subject: str = "", token: str = "") -> Caller:
        """Return a new client, such as a service or an app, whose responses count as received by `name`."""

        def scan(reply: Any) -> None:
            content = reply.body + repr(list(reply.headers.items())).encode()
            self.receive(name, content, reply.route)

        return Caller(self.network.http, institution, scan, subject, token)

    def receive(self, name: str, content: object, route: str, *, logged_at: str = "") -> set[str]:
        """Check every marker in what a person has received against the model, and return the markers."""
        items = [
            self.model.items[marker]
            for marker in sorted(markers_in(content) - supplied_markers.get())
            if marker in self.model.items
        ]
        for item in items:
            if all(self.model.allows(name, copy) is False for copy in (item, item.source or item)):
                detail = f"{name} received {describe(item)} through {route}"
                self.violations.append(Violation(ONLY_ALLOWED, detail))
        is_own_write = (
            route.startswith(("POST /fhir", "PUT /fhir")) and "$" not in route and "_search" not in route
        )
        patients = {item.patient for item in items if item.is_logged and not is_own_write} - {name}
        self.model.disclosures += [
            Disclosure(name, patient, wall_ms(), route, logged_at) for patient in sorted(patients)
        ]
        return {item.marker for item in items}

    def expect(self, invariant: str, name: str, items: Iterable[Item], content: object, route: str) -> None:
        """Check that a complete read included every item that the person is owed, unless a fault is in effect."""
        markers = markers_in(content)
        for item in items:
            if item.marker not in markers and self.must_deliver(name, item):
                raise Violation(invariant, f"{name} did not receive {describe(item)} through {route}")

    def must_deliver(self, name: str, item: Item) -> bool:
        """Return whether a read that has just ended must include an item. An earlier answer may be outdated."""
        is_excused = self.network.faults and not self.is_served_locally(name, item)
        return not is_excused and not is_disturbed() and self.model.owes(name, item)

    def is_served_locally(self, name: str, item: Item) -> bool:
        """Return whether an item is an own record of a staff member's institution, and no fault lies there.

        A partition is no such fault, and neither is a fault at another member.
        """
        person = self.person(name)
        if not person.is_staff or item.author != person.institution or item.rule or item.source:
            return False
        institution = self.institution(item.author)
        is_running = institution.has_node and institution.has_gateway and not institution.has_left
        is_steady = not (institution.has_full_disk or self.network.has_starting_node or self._is_interrupting)
        return is_running and is_steady

    # Updating the model

    def add_item(self, item: Item) -> Item:
        """Add an item before sending it to the product."""
        require(item.marker not in self.model.items)
        if item.patient in self.model.people and not item.outlives_erasure:
            item.erased.holds = self.model.people[item.patient].erased.holds
        self.model.items[item.marker] = item
        return item

    @contextmanager
    def changing(self, *facts: Fact, to: Answer = True) -> Iterator[None]:
        """Make facts uncertain while the product changes them.

        They get their new value once the block has succeeded and the network has settled without a fault. If the
        block fails, they stay uncertain, because the change may still take effect.
        """
        changed_facts = [fact for fact in facts if fact.holds != to or fact in self._acknowledged_changes]
        for fact in changed_facts:
            fact.holds = None
            self._acknowledged_changes.pop(fact, None)
        yield
        self._acknowledged_changes |= dict.fromkeys(changed_facts, to)

    @contextmanager
    def attempt(self, is_allowed: Answer, description: str) -> Iterator[None]:
        """Check that the product accepts what the model allows, and refuses what it forbids.

        An expected refusal ends the block without an error.
        """
        is_outdated = watch_prediction()
        try:
            yield
        except REFUSALS as refusal:
            has_fault = self.network.faults or is_disturbed()
            if is_allowed or (isinstance(refusal, UNANSWERED) and not has_fault):
                raise
        else:
            if is_allowed is False and not is_outdated():
                raise Violation(ONLY_ALLOWED, f"the product accepted {description}")

    async def settle(self) -> None:
        """Wait until every node shows every acknowledged write. The runner calls this after each step."""
        changes = dict(self._acknowledged_changes)
        if backlog := await DRAIN_POLL.poll(self._backlog, lambda backlog: not backlog):
            raise Violation(DRAINED, backlog)
        await self.network.settle()
        if not self.network.faults:
            for fact, value in changes.items():
                if (fact, value) in self._acknowledged_changes.items():
                    fact.holds = self._acknowledged_changes.pop(fact)

    async def _backlog(self) -> str:
        """Describe the writes that a gateway has acknowledged but not recorded. During a fault, they may wait."""
        for member in self.network.members:
            if member.has_gateway and not self.network.faults and self._backlogs.has_writes(member):
                return f"{member.name}'s gateway has writes that do not reach the ledger"
        return ""

    async def check_gauges(self) -> None:
        """Check that no gateway reports a pending write to its operator. No fault may be in effect."""
        if problem := await DRAIN_POLL.poll(self._wrong_gauge, lambda problem: not problem):
            raise Violation(DRAINED, problem)

    async def _wrong_gauge(self) -> str:
        for member in self.network.members:
            if member.has_gateway:
                async with self.network.http.get(f"{member.gateway_url}/metrics") as response:
                    if not self._backlogs.has_right_gauge(member, await response.text()):
                        return f"{member.name}'s gauge of pending writes differs from its database"
        return ""

    @asynccontextmanager
    async def interrupting(self, is_allowed: bool) -> AsyncIterator[None]:
        """Let `next_fault` happen during the block, or right after it if the block ends sooner."""

        async def interrupt(delay_s: float, fault: Callable[[], Awaitable[None]]) -> None:
            await asyncio.sleep(delay_s)
            await fault()

        if self.next_fault is None or not is_allowed:
            yield
            return
        task, self.next_fault = asyncio.create_task(interrupt(*self.next_fault)), None
        self._is_interrupting = True
        try:
            yield
        finally:
            self._is_interrupting = False
            await task

    def state[T](self, state_type: Callable[[], T]) -> T:
        """Return this run's only instance of a class, in which a module or an application keeps its own model."""
        if state_type not in self._states:
            self._states[state_type] = state_type()
        state: T = self._states[state_type]
        return state

    async def once[T](self, set_up: Callable[..., Awaitable[T]], *args: Any) -> T:
        """Return the result of `set_up(world, *args)`, which runs again only if it has not succeeded yet."""
        results: dict[tuple[Any, ...], T] = self._states.setdefault(set_up, {})
        async with self._set_up_locks[set_up, args]:
            if args not in results:
                results[args] = await set_up(self, *args)
        return results[args]


def describe(item: Item) -> str:
    """Name an item in a sentence."""
    return f"{item.patient}'s {item.category} {item.kind} {item.marker} from {item.author}"
