"""What applications do beside each other's acts, in one transaction, without knowing each other.

An application implements a hook as a function with the hook's name, in the module that its manifest names as `hooks`.
A caller finds it with `plugins.offered`, and combines both operations with `client.transactions.atomic`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, NamedTuple, Protocol

from consilium.appkit.cli.nodes import Node
from consilium.client.operations.identity.carried import Carried
from consilium.client.session import Session
from consilium.ledger.crypto import SigningKey


class Sale(Protocol):
    """Packs that are handed to somebody together with what another application does."""

    @property
    def notes(self) -> Sequence[object]:
        """Texts that whoever gets them keeps, one for each pack."""

    async def sell(self, session: Session) -> None:
        """Hand them out. Raises Refused where one of them must not be."""


class Packs(Protocol):
    """`packs`: an institution's packs, by what a scanner reads off them."""

    def __call__(
        self, session: Session, chosen: Node, codes: Sequence[str]
    ) -> AbstractAsyncContextManager[Sale]:
        """Those that are about to be handed out."""


class Currency(NamedTuple):
    """A currency on the ledger: its id (16 bytes), and how many digits its minor unit has."""

    id: bytes
    digits: int


class FindCurrency(Protocol):
    """`currency`: the one of a code in which an institution can pay another."""

    async def __call__(self, session: Session, code: str | None, partner: bytes) -> Currency:
        """In which the session's institution has money, or for which it stands. Raises Refused where there is none,
        or several."""


class FindPrice(Protocol):
    """`currency_of_price`: the one of a code in which an institution names its prices."""

    async def __call__(self, session: Session, code: str | None) -> Currency:
        """In which it has money already, or else the only one that there is. Raises Refused where it cannot be told."""


class Issue(Protocol):
    """`issue`: an institution with the role issuer opens a currency."""

    async def __call__(self, session: Session, code: str, limit: int) -> Currency:
        """It stands for so many minor units. Said again, with another limit."""


class TakeVoucher(Protocol):
    """`take`: an institution takes a voucher that it is shown, as for what it sells."""

    async def __call__(self, session: Session, code: str) -> None:
        """All that nobody else waits for. Within `client.transactions.atomic.as_one` it submits exactly once."""


class Priced(NamedTuple):
    """In which currency a price is: its code, and how many digits its minor unit has."""

    code: str
    digits: int


class Prices(Protocol):
    """`prices`: the currencies of the network by their ids, for who names a price or reads one."""

    async def __call__(self, session: Session) -> dict[bytes, Priced]: ...


class Payments(Protocol):
    """`payments`: money of an institution goes to others, for the very things that the payments are named by."""

    async def __call__(
        self, session: Session, currency: bytes, parts: Sequence[tuple[bytes, int, bytes]]
    ) -> None:
        """Each part is a receiver, minor units, and the payment's name (16 bytes). All go as one operation, or none.
        It makes the facts that `contracts.kernel.payments` describes. Within `client.transactions.atomic.as_one` it
        submits exactly once."""


class Funds(NamedTuple):
    """What somebody can pay with a voucher: so many minor units of a currency, before `until_ms`."""

    currency: Currency
    code: str
    amount: int
    until_ms: int


class GiveMoney(Protocol):
    """`gift`: an issuer gives somebody a voucher in a currency for which it stands, so that they can pay something."""

    async def __call__(self, session: Session, code: str, amount: str, until_ms: int) -> str:
        """The voucher's code. `amount` is as people write it. The currency is opened where it is not, for as much."""


class FindFunds(Protocol):
    """`funds`: what a voucher has that waits for nobody."""

    async def __call__(self, session: Session, code: str) -> Funds | None:
        """None where nothing is left of it. Raises Refused where the code is none."""


class Waits(NamedTuple):
    """Money that waits: so many minor units for an institution, which gets them once it has made a fact of this kind
    about this subject, until a block time."""

    to: bytes
    amount: int
    fact: str
    subject: bytes
    until_ms: int


class Pledge(Protocol):
    """`pledge`: some of a voucher is set aside for what another application does in the same transaction, which relies
    on the fact `PLEDGED` of `contracts.kernel.payments`."""

    def __call__(self, code: str, chain_id: bytes, waits: Waits, not_after_ms: int) -> Carried[Any]:
        """To be handed in before `not_after_ms`, in front of the other act. Raises Refused where the code is none."""


class Collect(Protocol):
    """`collect`: an institution takes what waits for it and a thing."""

    async def __call__(
        self, session: Session, subject: bytes, *, is_seen: bool = True, programme: bytes | None = None
    ) -> bool:
        """Whether anything waited. Within `client.transactions.atomic.as_one` it submits once, or not at all.
        `is_seen` is False where the act before it makes the fact, in the same transaction. `programme` is whose
        money it becomes, if not the institution's."""


class Waive(Protocol):
    """`waive`: an institution gives up what waits for it and a thing."""

    async def __call__(self, session: Session, subject: bytes) -> bool:
        """As `Collect`."""


class Earned(NamedTuple):
    """A new voucher: its code, which is the money, and as a link; its id on the ledger; its key; and the act that makes
    it."""

    code: str
    link: str
    voucher: bytes
    key: bytes
    act: Carried[Any]


class MakeEarned(Protocol):
    """`earned`: a voucher for what somebody earned of a programme (`contracts.kernel.earning`)."""

    def __call__(
        self,
        secret: bytes,
        chain_id: bytes,
        programme: bytes,
        currency: bytes,
        amount: int,
        not_after_ms: int,
    ) -> Earned:
        """Its act is handed in before `not_after_ms`, behind the one that makes the fact about `earning.grant`. All
        follows from the secret (16 bytes): who keeps that can make the code again."""


class Budget(NamedTuple):
    """So many minor units of a programme are left for people to earn; and where, and for how long, they spend them."""

    currency: Currency
    code: str
    left: int
    places: tuple[bytes, ...]
    lifetime_ms: int


class FindBudget(Protocol):
    """`budget`: of a programme whose money people earn."""

    async def __call__(self, session: Session, programme: bytes, currency: bytes) -> Budget | None:
        """None where there is no such programme, or no such currency."""


class Bind(Protocol):
    """`bind`: an institution begins a programme whose money people earn by facts of a kind, and spend at places."""

    async def __call__(
        self, session: Session, name: str, until_ms: int, fact: str, places: Sequence[bytes], lifetime_ms: int
    ) -> None:
        """Said again, with further places or a later end. Within `client.transactions.atomic.as_one` it submits
        exactly once."""


class EarnedBy(Protocol):
    """`earned_by`: which of an application's facts are about a thing's own key, so that a programme can reward them."""

    def __call__(self) -> Sequence[str]:
        """Their names."""


class EarningKey(Protocol):
    """`earning_key`: what somebody earns by, such as a visit, by its code or file (`contracts.kernel.earning`). Each
    application that has such things offers it."""

    def __call__(self, text: str) -> SigningKey | None:
        """The thing's own key; None where the text is something else."""


class SetAside(Protocol):
    """`set_aside`: money of an institution waits for what another application does in the same transaction, as with
    `Pledge`."""

    async def __call__(self, session: Session, currency: bytes, waits: Waits, maker: bytes) -> None:
        """`maker` makes the fact, where the receiver is a programme of theirs. Submits once."""


class Waiting(Protocol):
    """`waiting`: how much is held for a thing."""

    async def __call__(self, session: Session, subject: bytes) -> int:
        """In minor units, also of what is over and was not given back yet."""


class GiveBack(Protocol):
    """`give_back`: what is held for things goes back to who set it aside."""

    async def __call__(self, session: Session, *subjects: bytes) -> int:
        """So many minor units, all at once: as the receiver at any time, as anybody once it is over."""


class MakeVouchers(Protocol):
    """`vouchers`: money of an institution's programme for people, whom nobody sees."""

    async def __call__(
        self,
        session: Session,
        currency: bytes,
        amounts: Sequence[int],
        until_ms: int,
        programme: bytes,
        keep: Callable[[Sequence[str]], None],
    ) -> Sequence[str]:
        """Their codes, in the order of the amounts, which `keep` is given before anything is sent: whoever has a code
        has the money. Submits once; the money may come in the same transaction."""


class StartProgramme(Protocol):
    """`start_programme`: an institution's programme has accounts of its own (`earning.programme_of`)."""

    async def __call__(self, session: Session, name: str, until_ms: int) -> None:
        """Until then. Said again, with another end."""
