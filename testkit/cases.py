"""How an application answers cases with known answers: an adapter in `applications/<name>/tests/replay.py`, called
`Replay`.

A folder of cases says step by step who does what, and what a correct ledger answers. `scripts/cases` reads it, lets a
test network come to the time of each step, and hands the step to the adapter, which does it with the application's own
client. The answers stay with `scripts/cases`: an adapter sees what is asked and never what is expected.

    class Replay(Adapter):
        called = frozenset({"prescription", "prescriptions"})
        whys = {"prescription.used_up": {"used-up"}}

        async def do_claim(self, step: Step) -> None:
            await client.claim(self.network.session(1), ...)

A function of the client that refuses raises Refused, and the adapter lets it through: what the ledger decided comes as
RefusedByLedger, everything else was said by the acting party's own client. What the other party's client says when it
opens a document is raised under `with reading():` (`client/transactions/error_origin.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Final, Protocol

from consilium.client.operations.network import governance
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.ledger.genesis import Genesis
from consilium.runtime.files import read_bounded

FILE_BYTES_MAX: Final = 64 * 1024 * 1024


class NotReplayable(Exception):
    """This case cannot be tried here, and why: what it asks for is none of the application's business."""


class Network(Protocol):
    """The network that cases are tried on, as `LocalCluster` is one. Its sessions know what time it is there."""

    clients: list[RpcClient]

    @property
    def genesis(self) -> Genesis:
        """Its genesis document."""

    def institution(self, index: int) -> Wallet:
        """The wallet of the institution that runs a node."""

    def session(self, index: int, wallet: Wallet | None = None) -> Session:
        """A session with a node, of a wallet or of the node's own institution."""


@dataclass(frozen=True, eq=False, repr=False)
class Case:
    """One case, without its answers and its name. `about` is what the whole file says (parties, rules), `said` what the
    case does (`regime`); `setting` is what an input file says beside its steps. `notes` are the adapter's own.

    Nobody writes it out: with an adapter's notes it may be as long as all of a network's things together, and asyncio
    writes out what its main task returns."""

    folder: Path
    about: Mapping[str, Any]
    said: Mapping[str, Any]
    files: Sequence[str]
    setting: Mapping[str, Any] = field(default_factory=dict)
    notes: dict[str, Any] = field(default_factory=dict)

    def find(self, name: str) -> Path:
        """Where a file is that the case names. Raises NotReplayable where there is none, or it lies outside of the
        folder."""
        path = (self.folder / name).resolve()
        if not path.is_relative_to(self.folder.resolve()):
            raise NotReplayable(f"{name} lies outside of the folder")
        if not path.is_file():
            raise NotReplayable(f"{name} is missing: put it into {self.folder}")
        return path

    def read(self, name: str) -> bytes:
        """What a file has that the case names. Raises NotReplayable, Refused `config.*`."""
        return read_bounded(self.find(name), FILE_BYTES_MAX)


@dataclass(frozen=True, eq=False)
class Step:
    """One thing that somebody does: `said` is the step as its file has it (`op`, `by`, `entry`, `file`; or a line of a
    large file), without the answer. `number` is how its file counts it. `at_ms` is None where it says no time."""

    case: Case
    number: int
    said: Mapping[str, Any]
    at_ms: int | None = None


class Adapter:
    """See the module. One adapter replays all cases of a folder, on one network."""

    called: ClassVar[Collection[str]] = frozenset()
    """What files call the application, in their field `application`."""
    whys: ClassVar[Mapping[str, Collection[str]]] = {}
    """The application's codes, with the words of the files (`why`) that mean the same. Another code is no verdict but a
    failure: a node that cannot be reached has not refused anything."""
    whole_ms: ClassVar[int] = 1
    """Answers are the same within so long: a step happens at its beginning, so that a slow network changes nothing."""
    at_once: ClassVar[int] = 64
    """Of a large file, steps about so many things go at the same time."""
    nodes: ClassVar[int] = 4
    """How many institutions, with a node each, the cases need."""

    def __init__(self, network: Network) -> None:
        self.network = network

    @classmethod
    def takes(cls, about: Mapping[str, Any]) -> bool:
        """Whether a file is for this application, by what it says of itself."""
        return str(about.get("application", "")).lower() in cls.called

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """The steps of a case whose files have a form of their own; None to have them read as all others. What they
        `expect` is taken out before the adapter acts, and so are `why` and `answer`."""
        return None

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        """When a step happened that says no time itself, by the documents that it names; None if they do not tell: then
        it follows the step before it."""
        return None

    @classmethod
    def lasts_ms(cls, step: Step) -> int | None:
        """Until when (exclusive) a step of a large file could happen as well, because it is answered the same: then the
        clock need not move for each. None: on its day."""
        return None

    @classmethod
    def thing(cls, step: Step) -> Hashable:
        """What a step is about. Steps about one thing go one after the other; of a large file, others go at the same
        time."""
        return step.case

    async def begin(self, cases: Sequence[Case]) -> None:
        """Make the network ready, at the time of the first step: who plays whom, which rules were voted."""

    async def end(self) -> None:
        """Close what `begin` opened."""

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        """Do what the step says, and tell what it answers beside yes, if anything: `do_report_fill` where it says
        `"op": "report-fill"`, or `does`. Raises Refused where somebody says no, NotReplayable."""
        verb = str(step.said.get("op", step.said.get("does", "")))
        do = getattr(self, _name(verb), None)
        if do is None:
            known = sorted(name.removeprefix(_name("")) for name in dir(self) if name.startswith(_name("")))
            raise NotReplayable(f"unknown op {verb!r}: known are {', '.join(known)}")
        answer: Mapping[str, Any] | str | None = await do(step)
        return answer

    async def known(self, case: Case) -> Mapping[str, Any]:
        """What is known after the last step, by the names that the file uses (`final`, `after`). More than is asked for
        does no harm. A `frozenset` has words of which each says the same."""
        return {}


async def admit(network: Network, newcomer: Wallet, roles: Sequence[identity.Role] = ("author",)) -> Session:
    """One institution more, without a node: all others vote for it, and it is in certified state, which clients read.
    Returns its session, with a node of another's."""
    founders = [_certified(network.session(index)) for index in range(len(network.clients))]
    change = governance.admission(founders[0].chain_id, newcomer, roles)
    proposal, counted = await governance.propose(founders[0], change)
    for founder in founders[1:]:
        if counted.outcome == "open":
            counted = await governance.vote(founder, proposal)
    return network.session(newcomer.identity[0] % len(founders), newcomer)


def _certified(session: Session) -> Session:
    return Session(
        session.rpc, session.genesis, session.wallet, clock_ms=lambda: session.clock_ms, certified=True
    )


def _name(verb: str) -> str:
    return "do_" + verb.replace("-", "_").replace(" ", "_")
