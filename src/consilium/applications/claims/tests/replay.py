"""How claims answer cases with known answers (`consilium.testkit.cases`): payers and providers with a desk each.

A step is a resource of a document, a line of a large file, or a document that is read as a whole. Published examples
often bring no coverage, or no claim for an answer: then the document is checked as far as it goes.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping, Sequence
from datetime import UTC, date, datetime, time as clock
from secrets import token_hex
from typing import Any, ClassVar, Final

import msgspec
from msgspec.structs import replace

from consilium.applications.claims import client, contract
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.formats import fhir
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.authorisations import services
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    CoverageDocument,
    Insurance,
    Names,
    Remittance,
    ResponseDocument,
    same,
)
from consilium.applications.claims.tests.readers import read_answer, read_remittances
from consilium.applications.claims.tests.replay_parties import PAYER, PROVIDER, Parties, person_of
from consilium.formats.money import digits_of, written
from consilium.ledger.catalogue import CATALOGUE
from consilium.testkit.cases import Adapter, Case, Network, Step

WHYS: Final[Mapping[str, tuple[str, ...]]] = {
    "claims.answered_before": ("answered-before",),
    "claims.authorisation_over": ("authorisation-over",),
    "claims.billed_before": ("billed-before",),
    "claims.billed_to_another_payer": ("billed-to-another-payer",),
    "claims.first_payer_silent": ("first-payer-has-not-answered",),
    "claims.more_than_allowed": ("more-than-allowed",),
    "claims.more_than_billed": ("more-than-billed",),
    "claims.no_authorisation": ("no-authorisation",),
    "claims.no_reason": ("no-reason",),
    "claims.not_covered": ("no-coverage",),
    "claims.not_denied": ("not-denied",),
    "claims.not_granted": ("not-answered",),
    "claims.not_the_payer": ("not-the-payer",),
    "claims.not_the_provider": ("not-the-provider",),
    "claims.nothing_to_take_back": ("nothing-to-take-back",),
    "claims.paid_before": ("paid-before",),
    "claims.replaced_before": ("replaced-before",),
    "claims.sent_before": ("sent-before",),
    "claims.sums_differ": ("sums-differ",),
    "claims.too_late": ("too-late",),
    "claims.units_used_up": ("units-used-up",),
    "claims.unknown_card": ("no-coverage",),
}
"""The words of the files for the reasons of this application."""
VERDICTS: Final = ("bundle.", "claims.", "money.")
STATES: Final = {
    "failed": "not processed",
    "granted": "answered",
    "resent": "resubmitted",
}
"""The words of the files for states, where they are others."""
MANY: Final = 100
"""From so many claims on, files say how many there are in each state."""
NOON: Final = clock(12, tzinfo=UTC)
YEAR_MS: Final = 300 * 86_400_000
"""So long a claim is answered the same, because a service can be billed for a year."""


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"claim", "claims"})
    whys: ClassVar = {code: WHYS.get(code, ()) for code in CATALOGUE if code.startswith(VERDICTS)}
    at_once: ClassVar = 2_048

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._parties = Parties(network)

    # --- what files say ---------------------------------------------------------------------------------------------

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        """Noon of the day on which a document was written; a coverage is opened before what follows it."""
        days = [_day(one.get("created")) for one in _resources(step) if one.get("resourceType") != "Coverage"]
        known = [one for one in days if one is not None]
        if not known:
            return None
        return int(datetime.combine(max(known), NOON).timestamp() * 1000)

    @classmethod
    def lasts_ms(cls, step: Step) -> int | None:
        """Days of services decide, and not the day of sending."""
        return None if step.at_ms is None else step.at_ms + YEAR_MS

    @classmethod
    def thing(cls, step: Step) -> Hashable:
        """In a file of lines each patient stands alone; a payment waits for the answers that it is about."""
        if "resourceType" not in step.said:
            return step.case
        person = step.said.get("patient") or step.said.get("beneficiary")
        return json.dumps(person, sort_keys=True) if person else (step.case, step.number)

    # --- the acts -----------------------------------------------------------------------------------------------------

    async def begin(self, cases: Sequence[Case]) -> None:
        await self._parties.begin(cases[0].about.get("parties", {}))

    async def end(self) -> None:
        await self._parties.end()

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        story, by, raw = _story(step.case), step.said.get("by"), _raw(step)
        is_alone = "op" not in step.said and "resourceType" not in step.said
        kinds = {one.get("resourceType") for one in _resources(step)}
        if "CoverageEligibilityResponse" in kinds:
            return read_answer(raw)
        for cover in fhir.read_covers(raw) if kinds == {"Coverage"} else ():
            await self._cover(story, cover, by)
            story.is_covered = True
        replies = fhir.read_replies(raw)
        for bill in () if replies else fhir.read_bills(raw):  # an answer may bring its claim along
            await self._submit(story, bill, by, is_alone=is_alone)
        for reply in replies:
            await self._answer(story, reply, by, is_alone=is_alone)
        if is_alone and kinds & {"PaymentReconciliation", "PaymentNotice"}:
            _payment_by_itself(story, step)
            return None
        for remittance in read_remittances(raw):
            await self._pay(story, remittance, by)
        return None

    async def _cover(self, story: Story, cover: CoverageDocument, by: str | None) -> None:
        payer = self._parties.payer(by or self._parties.meant(cover.payer, PAYER))
        card = await payer.cover(cover, person_of(story.name, cover.patient[0]))
        for one in self._parties.providers.values():
            await one.register_card(card.shown)

    async def _submit(self, story: Story, bill: ClaimDocument, by: str | None, *, is_alone: bool) -> None:
        desk = self._parties.provider(by or self._parties.meant(bill.provider, PROVIDER))
        if bill.cancelled:
            await desk.void(story.claim(bill.names))
            return
        names = bill.names
        if is_alone or not story.is_covered:
            bill = await self._by_itself(story, bill)
        known = await desk.submit(bill)
        story.claims[known.id] = known
        story.names[known.id] = names
        await self._parties.payer(self._parties.name(known.payer)).read(known.id)

    async def _by_itself(self, story: Story, bill: ClaimDocument) -> ClaimDocument:
        """A published example, with a coverage of its own and without what it does not bring along. Several cases have
        the same one, and each is about another patient: so all that names it is this case's."""
        story.facts["total"] = _number(bill.total, bill.currency)
        of_case = (f"{story.name} {len(story.claims)}",)
        await self._cover(
            story,
            CoverageDocument(document=b"", names=of_case, patient=bill.patient, payer=bill.payer),
            PAYER,
        )
        return replace(
            bill,
            names=of_case,
            numbers=tuple(f"{one} {story.name}" for one in bill.numbers),
            insurance=(Insurance(coverage=of_case, is_this=True),),
        )

    async def _answer(self, story: Story, reply: ResponseDocument, by: str | None, *, is_alone: bool) -> None:
        story.facts |= _facts_of(reply) if not story.is_large else {}
        if is_alone and story.claim_or_none(reply.claim) is None:
            totals.require_reply(None, reply)
            return
        known = story.claim(reply.claim)
        payer = self._parties.payer(by or self._parties.name(known.payer))
        await payer.answer(reply, known)
        provider = self._parties.provider(self._parties.name(known.provider))
        story.claims[known.id] = await provider.read_reply(known)
        for name in reply.claim:
            story.answered[name].set()

    async def _pay(self, story: Story, remittance: Remittance, by: str | None) -> None:
        totals.require_remittance(remittance)
        for part in remittance.parts if story.is_large else ():
            await story.answered[part.claim[0]].wait()
        name = by or self._parties.meant(remittance.payer, PAYER)
        await self._parties.payer(name).pay(remittance)
        story.paid[name] += remittance.total

    # --- what is known afterwards -----------------------------------------------------------------------------------

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """Each claim by what its document calls it; of many, how many are in each state."""
        story = _story(case)
        every = list(story.claims.values())
        if not every:
            return story.facts
        looking = self._parties.provider(PROVIDER).session
        states = [one for one in await client.look(looking, [one.id for one in every]) if one is not None]
        known = dict(story.facts)
        known["paid"] = {name: _number(total, "USD") for name, total in story.paid.items()}
        known["patient_owes"] = _number(_owed(every, states), "USD")
        if len(every) >= MANY:
            known["claims"] = Counter(_word(one) for one in states)
            return known
        known["claims"] = {
            _id(story.names[one.id]): {"state": _word(state), "paid": _number(_paid(one, state), "USD")}
            for one, state in zip(every, states, strict=True)
        }
        known["units_left"] = {
            one.reply.reply.number: _units_left(one, state)
            for one, state in zip(every, states, strict=True)
            if one.reply is not None and one.reply.reply.number
        }
        last, state = every[-1], states[-1]
        return known | {
            "state": _word(state),
            "payable": _number(_paid(last, state), "USD"),
            "may_be_sent_again": state.state in ("denied", "failed"),
            "units": sum(contract.units_left(state)),
        }


# --- what happened in a case ----------------------------------------------------------------------------------------


class Story:
    """The claims of a case as its parties have them, and what was paid."""

    def __init__(self, *, is_large: bool) -> None:
        self.is_large = is_large
        self.name = token_hex()
        """Each case has patients of its own."""
        self.is_covered = False
        self.claims: dict[bytes, KnownClaim] = {}
        self.names: dict[bytes, Names] = {}
        """What the case's documents call them."""
        self.paid: Counter[str] = Counter()
        self.facts: dict[str, Any] = {}
        self.answered: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
        """Is set once a claim was answered, by what its answer calls it."""

    def claim_or_none(self, names: Names) -> KnownClaim | None:
        """The newest claim that a document means."""
        found = [one for one in self.claims if same(self.names[one], names)]
        return self.claims[found[-1]] if found else None

    def claim(self, names: Names) -> KnownClaim:
        """The same. Raises Refused `claims.unknown`."""
        found = self.claim_or_none(names)
        if found is None:
            raise contract.UNKNOWN(", ".join(names))
        return found


def _story(case: Case) -> Story:
    if "story" not in case.notes:
        case.notes["story"] = Story(is_large=any(one.endswith(".ndjson") for one in case.files))
    story: Story = case.notes["story"]
    return story


def _payment_by_itself(story: Story, step: Step) -> None:
    """A published payment, which is about claims that nobody has: its documents belong together."""
    files = step.case.files
    if step.said.get("file") != files[-1]:
        return
    documents = b"\n".join(msgspec.json.encode(json.loads(step.case.read(one))) for one in files)
    for one in read_remittances(documents):
        story.facts["parts"] = [_number(part.amount, one.currency) for part in one.parts]
        story.facts["total"] = _number(one.total, one.currency)
        totals.require_remittance(one)


def _facts_of(reply: ResponseDocument) -> dict[str, Any]:
    """What a published answer says by itself."""
    return {
        "authorisation": reply.number,
        "number": reply.number,
        "submitted": _number(reply.submitted or 0, reply.currency),
        "benefit": _number(reply.paid or 0, reply.currency),
        "start": str(reply.first_day),
        "end": str(reply.last_day),
    }


def _word(state: contract.Claim) -> str:
    if state.use != "claim" and state.state == "granted":
        return "authorised"
    return STATES.get(state.state, state.state)


def _paid(known: KnownClaim, state: contract.Claim) -> int:
    """What a payer has paid for a claim and not taken back."""
    is_paid = state.state == "paid" or state.owed
    return (known.reply.reply.paid or 0) if is_paid and known.reply is not None else 0


def _owed(every: Sequence[KnownClaim], states: Sequence[contract.Claim]) -> int:
    """What is left for patients of the prices that the first payers accepted."""
    owed = 0
    for known, state in zip(every, states, strict=True):
        if known.reply is not None and state.state == "paid":
            allowed = sum(one.allowed or 0 for one in known.reply.reply.lines)
            owed += (0 if known.text.earlier else allowed) - (known.reply.reply.paid or 0)
    return owed


def _units_left(known: KnownClaim, state: contract.Claim) -> dict[str, int]:
    authorised = services(known.text.bill, known.reply.reply) if known.reply else []
    return {
        one.names[0].rpartition("|")[2]: left
        for one, left in zip(authorised, contract.units_left(state), strict=True)
    }


def _id(names: Names) -> str:
    return next(one.partition("|")[2] for one in names if one.startswith("Claim|"))


def _number(units: int, currency: str) -> float:
    return float(written(units, digits_of(currency)))


# --- documents --------------------------------------------------------------------------------------------------------


class _Entry(msgspec.Struct):
    resource: msgspec.Raw


class _Bundle(msgspec.Struct):
    entry: list[_Entry]


def _raw(step: Step) -> bytes:
    """The resource, or the document, that a step is."""
    if "resourceType" in step.said:
        return msgspec.json.encode(step.said)
    raw = step.case.read(str(step.said.get("file", step.case.files[0])))
    if "entry" not in step.said:
        return raw
    return bytes(msgspec.json.decode(raw, type=_Bundle).entry[step.said["entry"]].resource)


def _resources(step: Step) -> list[Mapping[str, Any]]:
    """The resources of a step, as far as their time and kind tell how to replay them."""
    try:
        document = json.loads(_raw(step))
    except ValueError:
        return []
    entries = document.get("entry")
    return [one["resource"] for one in entries if "resource" in one] if entries else [document]


def _day(text: Any) -> date | None:
    try:
        return date.fromisoformat(str(text)[:10])
    except ValueError:
        return None
