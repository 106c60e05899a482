"""One comparison of a member with its file. `plan` and `apply` run the same steps, and only `apply` acts."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

import msgspec

from consilium.cli.context.nodes import target
from consilium.cli.member.member_file import Member
from consilium.cli.member.record import Record, read_record, write_record
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import CARD_FILE, node_config
from consilium.config.loader import Config
from consilium.database import Database, open_database
from consilium.database.layout import ID_FILE
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import exists

NAMES_SHOWN_MAX: Final = 10

Cause = Literal["node", "member", "vote", "offline key", "operators", "restart"]
Stage = Literal["local", "joined", "online"]


class Waiting(NamedTuple):
    """Something that the file asks for and that `apply` cannot do alone, with the next step."""

    cause: Cause
    text: str


@dataclass(slots=True)
class Outcome:
    """What a run has changed or would change, in sentences.

    Attributes:
        kept: The differences that stay, because `apply` removes nothing unless it is told to.
        notes: Advice that is no difference.
        completed_stages: The stages that a waiting command has completed in its earlier passes.
        outage: The sentence in `waiting` that says that the network does not work, if there is one.
    """

    folder: str = ""
    institution: str | None = None
    chain_id: str | None = None
    changes: list[str] = field(default_factory=list)
    waiting: list[Waiting] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    completed_stages: set[Stage] = field(default_factory=set)
    is_backup_postponed: bool = False
    outage: str | None = None

    @property
    def differences(self) -> list[str]:
        """The known differences between the member and its file. A stopped node is not one."""
        return [*self.changes, *(text for cause, text in self.waiting if cause != "node"), *self.kept]


class Access:
    """Opens a member's configuration, wallet, database and ledger when they are first needed."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.stack = stack
        """Closes the database, and releases any lock."""
        self.record = read_record(folder) or Record()
        """What earlier runs have remembered."""
        self.database_settings: dict[str, Any] = {}
        """Values that replace those in `[database]`, so that a dry run can use a server's new address."""
        self._wallet: Wallet | None = None
        self._database: Database | None = None

    @property
    def exists(self) -> bool:
        """Whether the node's folder has its keys. In a dry run, it may not."""
        return exists(self.folder / CARD_FILE)

    @property
    def has_joined(self) -> bool:
        """Whether the node belongs to a network."""
        return self.exists and exists(self.config.genesis_path)

    @property
    def config(self) -> Config:
        """The folder's current configuration."""
        return node_config(self.folder)

    @property
    def wallet(self) -> Wallet:
        """The institution's wallet."""
        if self._wallet is None:
            self._wallet = open_wallet(self.config)
        return self._wallet

    def reload_wallet(self) -> None:
        """Read the wallet again on its next use, because its file has changed."""
        self._wallet = None

    @property
    def has_database(self) -> bool:
        """Whether the institution's database exists. Reading a missing one would create it."""
        return exists(self.folder / ID_FILE)

    @property
    def database(self) -> Database:
        """The institution's database, which is created if necessary."""
        if self._database is None:
            section = msgspec.structs.replace(self.config.database, **self.database_settings)
            config = msgspec.structs.replace(self.config, database=section)
            self._database = self.stack.enter_context(open_database(config, self.wallet))
        return self._database

    def on_ledger[T](self, work: Callable[[Session], Awaitable[T]]) -> T:
        """Run a function with the institution's session at its node."""

        async def connect(wallet: Wallet) -> T:
            async with target(str(self.folder)).connect() as (rpc, genesis):
                return await work(Session(rpc, genesis, wallet, clock_ms=wall_ms, certified=True))

        return asyncio.run(connect(self.wallet))


class Run(Access):
    """Performs the steps' changes, or in a dry run only lists them."""

    def __init__(
        self, member: Member, outcome: Outcome, stack: ExitStack, *, is_dry: bool, prunes: bool
    ) -> None:
        super().__init__(member.folder, stack)
        self.member, self.outcome, self.is_dry, self.prunes = member, outcome, is_dry, prunes
        self.is_online = False
        """Whether the node runs and the network accepts the institution's transactions."""
        self.changed_parts: set[str] = set()
        """The settings that the run changes, and `wallet` or `applications` if it changes those files."""
        self.has_reduced_access = False
        """Whether the run has taken away a role or a client, which a restore must not bring back."""

    def change(self, sentences: str | Sequence[str], action: Callable[[], object]) -> None:
        """Perform an action unless the run is dry, and then list it. Without a sentence, do nothing."""
        if sentences and not self.is_dry:
            action()
        self.outcome.changes += [sentences] if isinstance(sentences, str) else sentences

    @contextmanager
    def only_once(self, stage: Stage) -> Iterator[None]:
        """Refuse the block's changes if an earlier pass completed the stage, because they would undo someone's work."""
        change_count = len(self.outcome.changes)
        yield
        if stage in self.outcome.completed_stages:
            refuse_to_undo(self.outcome.changes[change_count:])

    def may_remove(self, description: str) -> bool:
        """Return whether something that the file omits may be removed, and otherwise list it as kept."""
        if not self.prunes:
            self.outcome.kept.append(f"The file omits {description}, which stays unless you pass --prune.")
        return self.prunes

    def wait(self, cause: Cause, text: str) -> None:
        """List something that waits for someone else."""
        self.outcome.waiting.append(Waiting(cause, text))

    def remember(self, **fields: Any) -> None:
        """Change fields of the record. A dry run does not save them."""
        record = msgspec.structs.replace(self.record, **fields)
        if not self.is_dry and record != self.record:
            write_record(self.folder, record)
        self.record = record


def refuse_to_undo(changes: Sequence[str]) -> None:
    """Raise Refused `config.differs` if there are any changes."""
    if changes:
        detail = f"something changed while `apply` waited, so it has stopped before this step: {changes[0]}"
        raise Refused("config.differs", detail)


def listed(names: Sequence[str]) -> str:
    """Join names for a sentence, and count those beyond the first ten."""
    shown_names = list(names[:NAMES_SHOWN_MAX])
    if len(names) > NAMES_SHOWN_MAX:
        shown_names.append(f"{len(names) - NAMES_SHOWN_MAX} more")
    return " and ".join(filter(None, [", ".join(shown_names[:-1]), *shown_names[-1:]]))
