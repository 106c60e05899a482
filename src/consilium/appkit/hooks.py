"""Typed hooks, through which applications call each other without importing each other.

    @hooks.FREE_SLOTS.implement                      # In the provider's hooks.py. Its manifest lists it in `provides`.
    async def free_slots(session, institution, until_ms, region): ...

    for find_slots in hooks.FREE_SLOTS.providers():  # In the caller. Its manifest lists it in `uses`.
        slots = await find_slots(session, institution, until_ms, region)

A caller combines a hook's operation with its own through `client.transactions.atomic`. Manifests import this module at
every start-up, so it imports the types in its signatures only for type checkers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from consilium.appkit import plugins
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager
    from datetime import date

    from consilium.appkit.cli.nodes import Node
    from consilium.appkit.demo_output import Stage
    from consilium.appkit.route_context import Context
    from consilium.appkit.tag_policy import TagPolicy
    from consilium.client.operations.identity.carried import Carried
    from consilium.client.rpc import RpcClient
    from consilium.client.session import Session
    from consilium.client.wallet import Wallet
    from consilium.database import CommittedOperation, Database, DatabaseTransaction
    from consilium.ledger.codec import Wire
    from consilium.ledger.crypto import SigningKey
    from consilium.ledger.state import StateReader


class Hook[Function: Callable[..., object]]:
    """A function that some applications provide and others call. The type argument is its signature.

    Attributes:
        name: The name of the function in a provider's `hooks` module, by which `plugins.offered` also finds it.
    """

    def __init__(self, name: str) -> None:
        self.name: Final = name

    def __repr__(self) -> str:
        return f"Hook({self.name!r})"

    def implement(self, function: Function) -> Function:
        """Decorate a provider, so that a type checker compares it with the hook's signature.

        Raises:
            ValueError: If the function is not named after the hook, because callers would not find it.
        """
        if function.__name__ != self.name:
            raise ValueError(
                f"{function.__name__} implements the hook {self.name}, so it must have that name"
            )
        return function

    def providers(self) -> Iterator[Function]:
        """Yield each installed application's implementation, in the order of the applications' names.

        Raises:
            Refused: `application.broken` if a provider cannot be loaded.
        """
        return plugins.providers(self.name)

    def provider(self) -> Function:
        """Return the first implementation.

        Raises:
            Refused: `application.not_offered` if no installed application provides the hook; `application.broken`.
        """
        for function in self.providers():
            return function
        raise Refused("application.not_offered", self.name)


class Sale(Protocol):
    """Medicine packs that are dispensed together with another application's operation."""

    @property
    def notes(self) -> Sequence[object]:
        """One receipt text for each pack, for the recipient to keep."""

    @property
    def gtins(self) -> Sequence[str]:
        """The distinct 14-digit GTINs of the packs."""

    @property
    def has_serial_numbers(self) -> bool:
        """Whether a scanned barcode identifies a single pack, so that the ledger would reject a second sale of that
        pack.
        """

    async def product_names(self) -> Sequence[str]:
        """Return a name for each GTIN, or the GTIN if the product has no name."""

    def is_recorded_in(self, text: str) -> bool:
        """Return whether a text contains receipts for these packs and for no others."""

    async def sell(self, session: Session) -> None:
        """Record the packs as dispensed. Raises `Refused` if one of them must not be dispensed."""


class Packs(Protocol):
    """Hook `packs`: look up an institution's medicine packs by their scanned barcodes."""

    def __call__(
        self, session: Session, chosen: Node | Database, codes: Sequence[str]
    ) -> AbstractAsyncContextManager[Sale]:
        """Prepare the sale of the packs with these codes."""


class FreeSlot(NamedTuple):
    """An appointment that can be booked. `id` has at most 64 letters, digits and hyphens."""

    id: str
    practitioner: bytes
    start_ms: int
    end_ms: int


class FindSlots(Protocol):
    """Hook `free_slots`: list the appointments that a patient can book at an institution."""

    async def __call__(
        self, session: Session, institution: bytes, until_ms: int, region: str
    ) -> list[FreeSlot]:
        """Return the slots before `until_ms` in time order, for a patient in an ISO 3166 region.

        If `region` is empty, the clinicians' licences are checked, but their regional permits are not.
        """


class Coding(NamedTuple):
    """A code with its system and title, as in FHIR."""

    system: str
    code: str
    display: str


class ListedService(NamedTuple):
    """A service that one clinician provides at one place, as an institution's directory listing describes it.

    Attributes:
        id: The id of the HealthcareService in the listing.
        region: The place's ISO 3166 region, or an empty string.
        billing_code: The code of the listed price. It is None, like `price`, if the listing has no price.
        price: The price in minor units of `currency`.
    """

    id: str
    name: str
    clinician: bytes
    clinician_name: str
    place: str
    address: str
    region: str
    is_in_person: bool
    is_by_video: bool
    billing_code: Coding | None
    price: int | None
    currency: str


class FindServices(Protocol):
    """Hook `listed_services`: return the services with a clinician in the session's own directory listing."""

    async def __call__(self, session: Session) -> list[ListedService]: ...


class RefillRequest(NamedTuple):
    """A patient's request for a refill. `is_confidential` means that the patient's guardians must not learn of it."""

    medication: str
    is_confidential: bool


class FindRefillRequest(Protocol):
    """Hook `refill_request`: read the refill request in a message thread."""

    async def __call__(self, context: Context, patient: bytes, thread_id: str) -> RefillRequest | None:
        """Return None unless the thread is a refill request of this patient, and the caller may read it."""


class AnswerRefill(Protocol):
    """Hook `answer_refill`: tell the patient in a thread that their prescription has been signed."""

    async def __call__(self, context: Context, thread_id: str, message_id: str) -> None:
        """Send the answer in the caller's name. A second call with the same `message_id` changes nothing."""


class FindOpenEncounter(Protocol):
    """Hook `open_encounter`: find the Encounter to which a clinician's new note or order belongs."""

    async def __call__(
        self, database: Database, patient: bytes, clinician: bytes
    ) -> Mapping[str, object] | None:
        """Return a FHIR Reference to the Encounter, or None if the patient is not checked in."""


class FinishedEncounter(NamedTuple):
    """An Encounter that its clinician has finished.

    Attributes:
        reference: The FHIR Reference to the Encounter in the patient's chart.
        birth_date: The patient's FHIR birth date, or an empty string.
        day: The date of service in the institution's time zone.
        diagnoses: At least one diagnosis. The principal diagnosis is first.
        price: The service's listed price in minor units of `currency`, or None if it has none.
        is_cancelled: Whether the clinician has since marked the Encounter as entered in error.
    """

    id: bytes
    reference: Mapping[str, object]
    patient: bytes
    patient_name: str
    birth_date: str
    clinician: bytes
    clinician_name: str
    start_ms: int
    end_ms: int
    day: date
    is_video: bool
    diagnoses: tuple[Coding, ...]
    service: Coding
    price: int | None
    currency: str
    is_self_paid: bool
    is_cancelled: bool = False


class MakeEncounterReceiver(Protocol):
    """Hook `encounter_receiver`: learn of each finished Encounter, and of each correction to it, exactly once."""

    def __call__(self, database: Database) -> Callable[[DatabaseTransaction, FinishedEncounter], None]:
        """Prepare the provider's store, and return the function that receives an Encounter.

        That function runs in the transaction that finishes the Encounter, so both writes commit or neither does.
        """


class Estimate(NamedTuple):
    """A patient's share of a price in minor units: `low` if they have met their deductible, and `high` if they have
    paid none of it.
    """

    low: int
    high: int


class EstimateShare(Protocol):
    """Hook `estimate`: estimate what a member of a published insurance plan pays for one service."""

    async def __call__(
        self, session: Session, plan: bytes, day: date, code: str, price: int, currency: str
    ) -> Estimate | None:
        """Return the share, or None if the plan has no version for that day or uses another currency.

        `plan` is the digest of any of the plan's versions, and `code` is `system|code`.
        """


class DemoSlots(Protocol):
    """Hook `demo_slots`: let another application's demo publish a licensed clinician's slots, without a fee."""

    async def __call__(self, clinic: Session, issuer: Session, clinician: Wallet, region: str) -> None:
        """Authorise the clinician to practise in the region, and offer appointment slots that begin within a quarter of
        an hour.
        """


class DemoVisit(Protocol):
    """Hook `demo_visit`: let another application's demo book and attend one of the slots of `demo_slots`."""

    async def __call__(
        self, patient: Session, clinic: Session, clinician: Wallet, slot: FreeSlot, region: str
    ) -> None:
        """Book the slot, and have both sides sign that the visit took place."""


class DemoSale(Protocol):
    """Hook `demo_sale`: let another application's demo license some patients' data and pay them."""

    async def __call__(self, stage: Stage) -> str:
        """Narrate a sale by the first institution to the second, and return the first patient's voucher code."""


class Currency(NamedTuple):
    """A currency on the ledger: its id (16 bytes) and the number of decimal digits of its minor unit."""

    id: bytes
    digits: int


class FindCurrency(Protocol):
    """Hook `currency`: find the currency with a given code in which one institution can pay another."""

    async def __call__(self, session: Session, code: str | None, partner: bytes) -> Currency:
        """Return the currency that the session's institution holds or issues.

        Raises `Refused` unless exactly one matches.
        """


class FindPrice(Protocol):
    """Hook `currency_of_price`: find the currency with a given code in which an institution sets its prices."""

    async def __call__(self, session: Session, code: str | None) -> Currency:
        """Return the currency with this code that the institution already holds, or else the only currency on the
        ledger with this code.

        Raises `Refused` if the choice is ambiguous.
        """


class Issue(Protocol):
    """Hook `issue`: create a currency as an institution with the issuer role."""

    async def __call__(self, session: Session, code: str, limit: int) -> Currency:
        """Create the currency, backed up to `limit` minor units. Call again to change the limit."""


class TakeVoucher(Protocol):
    """Hook `take`: redeem a voucher that a customer presents to an institution as payment."""

    async def __call__(self, session: Session, code: str) -> None:
        """Redeem the part of the voucher's balance that is not reserved.

        This function submits exactly once, so the caller can combine it with other operations in
        `client.transactions.atomic.as_one`.
        """


class Priced(NamedTuple):
    """The currency of a price: its code and the number of decimal digits of its minor unit."""

    code: str
    digits: int


class Prices(Protocol):
    """Hook `prices`: return the network's currencies by id, for setting or displaying prices."""

    async def __call__(self, session: Session) -> dict[bytes, Priced]: ...


class FindIssuer(Protocol):
    """Hook `issuer_of`: return the institution that backs a currency, or None if the currency does not exist."""

    async def __call__(self, session: Session, currency: bytes) -> bytes | None: ...


class Payments(Protocol):
    """Hook `payments`: pay others from an institution's account, with a reference to what each payment is for."""

    async def __call__(
        self, session: Session, currency: bytes, parts: Sequence[tuple[bytes, int, bytes]]
    ) -> None:
        """Make all payments in one atomic operation.

        Each part is a recipient, an amount in minor units and a payment reference (16 bytes). The operation creates the
        single-use payment attestations of `contracts.kernel.payments`. This function submits exactly once, so the
        caller can combine it with other operations in `client.transactions.atomic.as_one`.
        """


class Funds(NamedTuple):
    """A voucher's spendable balance: an amount in minor units of a currency, valid before `until_ms`."""

    currency: Currency
    code: str
    amount: int
    until_ms: int


class GiveMoney(Protocol):
    """Hook `gift`: give a person a voucher in a currency that the session's institution issues."""

    async def __call__(self, session: Session, code: str, amount: str, until_ms: int) -> str:
        """Create a voucher and return its secret code.

        `amount` is decimal text. If needed, this function creates the currency or raises its limit to cover the
        voucher.
        """


class FindFunds(Protocol):
    """Hook `funds`: look up a voucher's unreserved balance."""

    async def __call__(self, session: Session, code: str) -> Funds | None:
        """Return the balance, or None if nothing is left. Raises `Refused` if the code is not a voucher code."""


class Waits(NamedTuple):
    """The terms of an escrow: `to` receives `amount` minor units if it creates a single-use attestation of the kind
    `fact` about `subject` before `until_ms`.
    """

    to: bytes
    amount: int
    fact: str
    subject: bytes
    until_ms: int


class Pledge(Protocol):
    """Hook `pledge`: put part of a voucher in escrow for another application's operation in the same transaction.

    That operation verifies the escrow through the single-use attestation `PLEDGED` of `contracts.kernel.payments`.
    """

    def __call__(self, code: str, chain_id: bytes, waits: Waits, not_after_ms: int) -> Carried[Wire]:
        """Return the relayed operation that creates the escrow. Submit it before `not_after_ms`, ahead of the operation
        that relies on the escrow.

        Raises:
            Refused: If the code is not a voucher code.
        """


class Collect(Protocol):
    """Hook `collect`: collect the money that is in escrow for an institution. `subject` is the id of what the money
    pays for.
    """

    async def __call__(
        self, session: Session, subject: bytes, *, is_seen: bool = True, programme: bytes | None = None
    ) -> bool:
        """Collect the escrow, and return whether there was one.

        This function submits at most once, so the caller can use it in `client.transactions.atomic.as_one`. Pass
        `is_seen=False` if the preceding operation in the same transaction creates the attestation that releases the
        escrow. If `programme` is given, that programme receives the money instead of the institution.
        """


class Waive(Protocol):
    """Hook `waive`: give up an institution's claim to the money in escrow. `subject` is the id of what the money pays
    for.
    """

    async def __call__(self, session: Session, subject: bytes) -> bool:
        """Waive the escrow, and return whether there was one. The function submits at most one operation."""


class Earned(NamedTuple):
    """A new reward voucher: its secret bearer code and link, its ledger id, its key, and the operation that creates
    it.
    """

    code: str
    link: str
    voucher: bytes
    key: bytes
    act: Carried[Wire]


class MakeEarned(Protocol):
    """Hook `earned`: create a voucher for a reward that a person earned in a programme (`contracts.kernel.earning`)."""

    def __call__(
        self,
        secret: bytes,
        chain_id: bytes,
        programme: bytes,
        currency: bytes,
        amount: int,
        not_after_ms: int,
    ) -> Earned:
        """Derive the reward voucher from `secret` (16 bytes). Anyone who has the secret can derive the voucher's code
        again.

        Submit the voucher's operation before `not_after_ms`, and after the operation that attests to the reward
        (`earning.grant`).
        """


class Budget(NamedTuple):
    """A reward programme's remaining budget in minor units, with where and for how long its vouchers can be spent."""

    currency: Currency
    code: str
    left: int
    places: tuple[bytes, ...]
    lifetime_ms: int


class FindBudget(Protocol):
    """Hook `budget`: look up the remaining budget of a reward programme."""

    async def __call__(self, session: Session, programme: bytes, currency: bytes) -> Budget | None:
        """Return the budget, or None if the programme or the currency does not exist."""


class Bind(Protocol):
    """Hook `bind`: start a reward programme in which single-use attestations of one kind, such as an attended visit,
    earn vouchers that can be spent at the given institutions.
    """

    async def __call__(
        self, session: Session, name: str, until_ms: int, fact: str, places: Sequence[bytes], lifetime_ms: int
    ) -> None:
        """Start the reward programme. Call again to add institutions or extend it.

        This function submits exactly once, so the caller can combine it with other operations in
        `client.transactions.atomic.as_one`.
        """


class EarnedBy(Protocol):
    """Hook `earned_by`: list the kinds of single-use attestation that a programme can reward, such as an attended
    visit. Each such attestation is about the key of the visit or other activity.
    """

    def __call__(self) -> Sequence[str]:
        """Return the names of the attestation kinds that a programme can reward."""


class EarningKey(Protocol):
    """Hook `earning_key`: get the key of an object that earns rewards, such as a visit (`contracts.kernel.earning`).

    Every application with such objects implements it.
    """

    def __call__(self, text: str) -> SigningKey | None:
        """Return the object's key from its code or file, or None if the text belongs to another application."""


class SetAside(Protocol):
    """Hook `set_aside`: put an institution's money in escrow for another operation in the same transaction, like
    `Pledge`.
    """

    async def __call__(self, session: Session, currency: bytes, waits: Waits, maker: bytes) -> None:
        """Create the escrow. This function submits exactly once.

        If the recipient is a programme, `maker` is the programme's owner, which creates the attestation that releases
        the escrow.
        """


class HeldEscrow(Protocol):
    """An escrow that `SetAside` created and that still holds money."""

    @property
    def amount(self) -> int:
        """The remaining amount in minor units."""

    async def pay_out(self, session: Session, left: int) -> None:
        """Pay all but `left` minor units to the recipient. Only an escrow for instalments can keep a remainder."""

    async def refund(self, session: Session) -> None:
        """Refund the remainder. The recipient may do so at any time, others after expiry."""


class FindEscrow(Protocol):
    """Hook `find_escrow`: look up one payer's escrow, ignoring those that others created for the same subject."""

    async def __call__(
        self, session: Session, payer: bytes, currency: bytes, waits: Waits
    ) -> HeldEscrow | None:
        """Return the payer's largest escrow that matches `waits` in everything but the amount, even if it
        has expired.
        """


class Waiting(Protocol):
    """Hook `waiting`: look up the amount in escrow for `subject`, which is the id of what the money pays for."""

    async def __call__(self, session: Session, subject: bytes) -> int:
        """Return the amount in minor units, including expired escrows that have not been refunded."""


class GiveBack(Protocol):
    """Hook `give_back`: refund the escrows of the given subjects to their payers."""

    async def __call__(self, session: Session, *subjects: bytes) -> int:
        """Refund the escrows of these subjects together, and return the total in minor units.

        The recipient of an escrow may refund it at any time, and others only after it expires.
        """


class MakeVouchers(Protocol):
    """Hook `vouchers`: create anonymous vouchers from the funds of an institution's programme."""

    async def __call__(
        self,
        session: Session,
        currency: bytes,
        amounts: Sequence[int],
        until_ms: int,
        programme: bytes,
        keep: Callable[[Sequence[str]], None],
        codes: Sequence[str] = (),
    ) -> Sequence[str]:
        """Create one voucher per amount, and return the codes in the same order.

        The codes are bearer secrets, so `keep` receives them before anything is sent. Submits once; the funds may
        arrive in the same transaction. A caller that has already saved new codes passes them as `codes`.
        """


class StartProgramme(Protocol):
    """Hook `start_programme`: create a programme with its own accounts for an institution (`earning.programme_of`)."""

    async def __call__(self, session: Session, name: str, until_ms: int) -> None:
        """Create the programme, running until `until_ms`. Call again to extend it."""


class ForeignReaders(Protocol):
    """The sessions in which an institution's practitioners read in other networks."""

    async def session(self, network: bytes, practitioner: bytes) -> Session:
        """Return a practitioner's session in the network whose chain id begins with `network`, or raise `Refused`."""

    async def introduce(self, reader: Session, patient: bytes, name: str) -> None:
        """Tell a patient, who has consented, the name of the reader."""

    async def close(self) -> None:
        """Close all connections."""


class OpenForeignReaders(Protocol):
    """Hook `foreign_readers`: let an institution's practitioners read in other networks."""

    def __call__(self, institution: Session) -> ForeignReaders:
        """Return the practitioners' sessions in other networks. The caller must close them."""


class ForeignName(NamedTuple):
    """The names of a party of another network. `person` is empty for an institution, or if the name is withheld."""

    person: str
    institution: str
    network: str


class ForeignNames(Protocol):
    """Hook `foreign_names`: name the parties of other networks for a patient's access log."""

    async def __call__(
        self, session: Session, patient: bytes, parties: Sequence[bytes]
    ) -> dict[bytes, ForeignName]:
        """Return the names of those `parties` that belong to other networks. Only the patient's own session receives
        the names of people.
        """


class OpenVote(NamedTuple):
    """An application's vote that some members have cast, and that is not decided yet.

    Attributes:
        id: Distinguishes the vote from the operation's other open votes.
        label: What the vote is about, such as a network's name.
        approvals: The institutions that have cast it.
        deadline_ms: When the oldest of their votes lapses.
        choice: The option of the form that casts the same vote, or None if that needs a file.
    """

    id: str
    label: str
    approvals: Sequence[bytes]
    deadline_ms: int
    choice: str | None = None


class VoteForm(NamedTuple):
    """An application's vote that an operator can cast in the console, by choosing an option or by uploading a file.

    Attributes:
        operation: The name of the operation that casts the vote.
        body: Builds the operation's body from the chosen value or the file's text. Raises `Refused` if it is invalid.
        is_decided: Returns whether the operation's encoded result says that the change is in force.
        choices: The label of each option, by value. None means that the operator uploads a text file.
        command: The command that writes the file, without the word `consilium`.
        describe: Returns the sentence that two operators approve, for the operation's body.
        event: The kind of event that the operation emits.
        open_votes: Returns the undecided votes, given the data of the recent events of that kind.
    """

    operation: str
    body: Callable[[str], Wire]
    is_decided: Callable[[bytes], bool]
    choices: Mapping[str, str] | None = None
    command: str = ""
    describe: Callable[[Any], str] | None = None
    event: str = ""
    open_votes: Callable[[Sequence[bytes]], Awaitable[Sequence[OpenVote]]] | None = None


class FindVoteForms(Protocol):
    """Hook `vote_forms`: offer the providing application's votes in the console."""

    async def __call__(self, session: Session) -> list[VoteForm]:
        """Return one form for each operation that is a vote. The console hides a form whose `choices` are empty."""


class MakeTagPolicy(Protocol):
    """Hook `tag_policy`: give the node the rules for the providing application's own enrolment tags."""

    def __call__(self) -> TagPolicy:
        """Return the rules."""


class Loss(NamedTuple):
    """Work that is on the ledger, and that a restore did not bring back. No field may identify a patient.

    Attributes:
        kind: What users call it, such as "claim".
        id: The id by which the application's commands name it.
        details: What else the ledger knows about it.
        advice: Complete sentences that tell the user what to do.
    """

    operation: CommittedOperation
    kind: str
    id: str
    details: str
    advice: str


class ReviewedDocument(NamedTuple):
    """A document in the form in which every release reads it, and sentences that say what was understood."""

    content: bytes
    description: Sequence[str]


class FindDocumentReviewer(Protocol):
    """Hook `document_reviewer`: check the application's own documents for `documents publish` and `doctor`."""

    def __call__(self, name: str) -> Callable[[bytes], ReviewedDocument] | None:
        """Return the reviewer for documents with this name, if any. It raises `Refused` for a doubtful value."""


class IsPayer(Protocol):
    """Hook `is_payer`: tell `doctor` whether an institution pays for care, and so should not hold the ledger."""

    async def __call__(self, database: Database | None, rpc: RpcClient | None, institution: bytes) -> bool:
        """Return whether it is a payer. `database` is None if it has none, and `rpc` if its node is stopped."""


class FindDoubtfulValues(Protocol):
    """Hook `doubtful_values`: tell `doctor` which stored values the application would refuse in a new file."""

    async def __call__(
        self, database: Database | None, rpc: RpcClient | None, institution: bytes
    ) -> Iterable[str]:
        """Return one message for each value, with the plan or table that holds it, its place there, and the reason.

        `database` is None if it cannot be opened, and `rpc` is None if the node is stopped. No message may identify a
        patient.
        """


class FindLosses(Protocol):
    """Hook `losses`: compare an application's restored store with the ledger. The node calls it in a thread."""

    def __call__(
        self, transaction: DatabaseTransaction, state: StateReader, operations: Sequence[CommittedOperation]
    ) -> Iterable[Loss]:
        """Yield a loss for each of the application's operations whose details the store lacks.

        `operations` are the institution's own, and include those of other applications. The node passes a lost
        operation again for each `consilium backup missing`, until the hook no longer yields it.
        """


def losses_after_journal(kinds_and_advice: Mapping[str, tuple[str, str]]) -> FindLosses:
    """Build the hook `losses` for a store in which an operation cannot be looked up.

    The argument maps operation names to a loss's kind and advice. The hook reports each of these operations that was
    committed after the end of the restored data.
    """

    def losses(
        transaction: DatabaseTransaction, state: StateReader, operations: Sequence[CommittedOperation]
    ) -> Iterator[Loss]:
        for operation in operations:
            if operation.is_after_journal and operation.name in kinds_and_advice:
                kind, advice = kinds_and_advice[operation.name]
                yield Loss(operation, kind, operation.transaction.hex(), "", advice)

    return losses


ANSWER_REFILL: Final = Hook[AnswerRefill]("answer_refill")
BIND: Final = Hook[Bind]("bind")
BUDGET: Final = Hook[FindBudget]("budget")
COLLECT: Final = Hook[Collect]("collect")
CURRENCY: Final = Hook[FindCurrency]("currency")
CURRENCY_OF_PRICE: Final = Hook[FindPrice]("currency_of_price")
DEMO_SALE: Final = Hook[DemoSale]("demo_sale")
DEMO_SLOTS: Final = Hook[DemoSlots]("demo_slots")
DEMO_VISIT: Final = Hook[DemoVisit]("demo_visit")
DOCUMENT_REVIEWER: Final = Hook[FindDocumentReviewer]("document_reviewer")
DOUBTFUL_VALUES: Final = Hook[FindDoubtfulValues]("doubtful_values")
EARNED: Final = Hook[MakeEarned]("earned")
EARNED_BY: Final = Hook[EarnedBy]("earned_by")
EARNING_KEY: Final = Hook[EarningKey]("earning_key")
ENCOUNTER_RECEIVER: Final = Hook[MakeEncounterReceiver]("encounter_receiver")
ESTIMATE: Final = Hook[EstimateShare]("estimate")
FIND_ESCROW: Final = Hook[FindEscrow]("find_escrow")
FOREIGN_NAMES: Final = Hook[ForeignNames]("foreign_names")
FOREIGN_READERS: Final = Hook[OpenForeignReaders]("foreign_readers")
FREE_SLOTS: Final = Hook[FindSlots]("free_slots")
FUNDS: Final = Hook[FindFunds]("funds")
GIFT: Final = Hook[GiveMoney]("gift")
GIVE_BACK: Final = Hook[GiveBack]("give_back")
ISSUE: Final = Hook[Issue]("issue")
ISSUER_OF: Final = Hook[FindIssuer]("issuer_of")
IS_PAYER: Final = Hook[IsPayer]("is_payer")
LISTED_SERVICES: Final = Hook[FindServices]("listed_services")
LOSSES: Final = Hook[FindLosses]("losses")
OPEN_ENCOUNTER: Final = Hook[FindOpenEncounter]("open_encounter")
PACKS: Final = Hook[Packs]("packs")
PAYMENTS: Final = Hook[Payments]("payments")
PLEDGE: Final = Hook[Pledge]("pledge")
PRICES: Final = Hook[Prices]("prices")
REFILL_REQUEST: Final = Hook[FindRefillRequest]("refill_request")
SET_ASIDE: Final = Hook[SetAside]("set_aside")
START_PROGRAMME: Final = Hook[StartProgramme]("start_programme")
TAG_POLICY: Final = Hook[MakeTagPolicy]("tag_policy")
TAKE: Final = Hook[TakeVoucher]("take")
VOTE_FORMS: Final = Hook[FindVoteForms]("vote_forms")
VOUCHERS: Final = Hook[MakeVouchers]("vouchers")
WAITING: Final = Hook[Waiting]("waiting")
WAIVE: Final = Hook[Waive]("waive")
