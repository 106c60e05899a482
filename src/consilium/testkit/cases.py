"""The interface through which `scripts/cases` replays test cases against an application.

A folder of cases lists who does what in each step, and what a correct ledger answers. `scripts/cases` advances a
test network to the time of each step and passes the step to the adapter `Replay` in
`applications/<name>/tests/replay.py`. The adapter performs it with the application's client, and never sees the
expected answer.

    class Replay(Adapter):
        application_names = frozenset({"prescription", "prescriptions"})
        whys = {"prescription.used_up": {"used-up"}}

        async def do_claim(self, step: Step) -> None:
            await client.claim(self.network.session(1), ...)

The adapter lets Refused propagate. RefusedByLedger means that the ledger rejected the step, and any other Refused
comes from the acting party's client. Wrap the recipient's checks of a document in `with reading():` to attribute
errors to the recipient.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Final, Protocol

from consilium.client.operations.network import governance
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.network.ballot import VoteCounted
from consilium.contracts.people import identity
from consilium.ledger.genesis import Genesis
from consilium.runtime.files import read_bounded

FILE_BYTES_MAX: Final = 64 * 1024 * 1024


class NotReplayable(Exception):
    """The case cannot be replayed, for example because it is outside the application's scope."""


class Network(Protocol):
    """The network on which cases run, such as a `LocalCluster`. Its sessions use the network's clock."""

    clients: list[RpcClient]

    @property
    def genesis(self) -> Genesis:
        """The network's genesis document."""

    def institution(self, index: int) -> Wallet:
        """Return the wallet of the institution that runs a node."""

    def session(self, index: int, wallet: Wallet | None = None) -> Session:
        """Return a session with a node, by default with the wallet of that node's institution."""


@dataclass(frozen=True, eq=False, repr=False)
class Case:
    """One test case, without its name and expected answers.

    `about` has the fields of the whole file (parties, rules), `said` the case's own fields (such as `regime`), and
    `setting` the fields of an input file other than its steps. The adapter may use `notes` freely. The class has no
    repr, because the notes can be very large and asyncio formats the result of its main task.
    """

    folder: Path
    about: Mapping[str, Any]
    said: Mapping[str, Any]
    files: Sequence[str]
    setting: Mapping[str, Any] = field(default_factory=dict)
    notes: dict[str, Any] = field(default_factory=dict)

    def find(self, name: str) -> Path:
        """Return the path of a file that the case names.

        Raises NotReplayable if the file is missing or outside the folder.
        """
        path = (self.folder / name).resolve()
        if not path.is_relative_to(self.folder.resolve()):
            raise NotReplayable(f"{name} is outside the folder")
        if not path.is_file():
            raise NotReplayable(f"{name} is missing: put it into {self.folder}")
        return path

    def read(self, name: str) -> bytes:
        """Return the content of a file that the case names. Raises NotReplayable or Refused `config.*`."""
        return read_bounded(self.find(name), FILE_BYTES_MAX)


@dataclass(frozen=True, eq=False)
class Step:
    """One action in a case.

    `said` has the step's fields (`op`, `by`, `entry`, `file`, or one line of a large file) without the expected
    answer. `number` is its position in the file. `at_ms` is None if the step has no time.
    """

    case: Case
    number: int
    said: Mapping[str, Any]
    at_ms: int | None = None


class Adapter:
    """The base class of an application's replay adapter. One instance replays all cases of a folder on one network."""

    application_names: ClassVar[Collection[str]] = frozenset()
    """The values of a case file's `application` field that this adapter accepts."""
    whys: ClassVar[Mapping[str, Collection[str]]] = {}
    """Maps the application's error codes to the equivalent `why` values in case files.

    Any other code, such as an unreachable node, counts as a failure of the replay.
    """
    whole_ms: ClassVar[int] = 1
    """The time resolution of the cases' expected answers, in milliseconds.

    A step runs at the start of its interval of this length, so a slow network does not change the result.
    """
    at_once: ClassVar[int] = 64
    """The number of entities in a large file whose steps run concurrently."""
    nodes: ClassVar[int] = 4
    """The number of institutions, each with a node, that the cases need."""

    def __init__(self, network: Network) -> None:
        self.network = network

    @classmethod
    def takes(cls, file_fields: Mapping[str, Any]) -> bool:
        """Return whether a case file is for this application."""
        return str(file_fields.get("application", "")).lower() in cls.application_names

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """Parse the steps of a case that has a custom file format, or return None to use the standard reader.

        The fields `expect`, `why` and `answer` are removed before the adapter runs a step.
        """
        return None

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        """Derive the time of an undated step from its documents. None means that it follows the previous step."""
        return None

    @classmethod
    def lasts_ms(cls, step: Step) -> int | None:
        """Return the time (exclusive) until which this step can be delayed without changing its result.

        For large cases, the runner uses it to advance the clock less often. None means the end of the step's day.
        """
        return None

    @classmethod
    def thing(cls, step: Step) -> Hashable:
        """Return the entity that a step concerns.

        Steps on one entity run in order; in a large file, others run concurrently.
        """
        return step.case

    async def begin(self, cases: Sequence[Case]) -> None:
        """Prepare the network at the time of the first step: assign the parties and vote on the rules."""

    async def end(self) -> None:
        """Close what `begin` opened."""

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        """Run a step, and return its result if it has one.

        The step's `op` or `does` field selects the method: `report-fill` calls `do_report_fill`.

        Raises:
            Refused: The ledger or a client rejected the step.
            NotReplayable: The adapter has no such method.
        """
        op_name = str(step.said.get("op", step.said.get("does", "")))
        handler = getattr(self, _handler_name(op_name), None)
        if handler is None:
            supported_ops = sorted(
                name.removeprefix(_handler_name(""))
                for name in dir(self)
                if name.startswith(_handler_name(""))
            )
            raise NotReplayable(f"unknown op {op_name!r}: known are {', '.join(supported_ops)}")
        step_result: Mapping[str, Any] | str | None = await handler(step)
        return step_result

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """Return the final state of a case, under the names that its file uses (`final`, `after`).

        Extra entries are ignored. A `frozenset` value lists equivalent answers.
        """
        return {}


async def admit(network: Network, newcomer: Wallet, roles: Sequence[identity.Role] = ("author",)) -> Session:
    """Admit an institution by vote, and wait for certified state. Return its session at another member's node."""
    change = governance.admission(network.session(0).chain_id, newcomer, roles)
    await vote_in(network, lambda founder: governance.propose(founder, change))
    return network.session(newcomer.identity[0] % len(network.clients), newcomer)


async def vote_in(
    network: Network, propose: Callable[[Session], Awaitable[tuple[bytes, VoteCounted]]]
) -> None:
    """Have the first founder make a proposal and the others approve it, and wait for certified state."""
    founders = [_certified(network.session(index)) for index in range(len(network.clients))]
    proposal_id, tally = await propose(founders[0])
    for founder in founders[1:]:
        if tally.outcome == "open":
            tally = await governance.vote(founder, proposal_id)


def _certified(session: Session) -> Session:
    return Session(
        session.rpc, session.genesis, session.wallet, clock_ms=lambda: session.clock_ms, certified=True
    )


def _handler_name(op_name: str) -> str:
    return "do_" + op_name.replace("-", "_").replace(" ", "_")
