"""Claims of providers against payers: each service is paid once, whoever pays, and silence shows.

What was done, for whom and for how much is sealed to provider, payer and patient; their clients check the sums. The
ledger knows *claims* by ids that are drawn for each, and whose they are. A claim asks for money, or for an
*authorisation* of services that are still to come, with units that later claims use up.

Each line of a claim has a *mark* for each code of its service. Provider, patient, code and day decide it, and only the
provider can make it, with a proof that payers check: nobody else learns from it what was done, and the provider cannot
make a second one. So a line that was billed is known again, to whichever payer. The claim to a further payer names the
one that an earlier payer answered.

A claim that was denied, voided or replaced holds neither its lines nor its units. *Coverages* stand here too, each
version of one under another name: nobody sees which belong together, nor which claims belong to one.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    PAID,
    Contract,
    EventKind,
    FactKind,
    LetterKind,
    OperationSpec,
    Quota,
    Refusal,
    application_slot,
    carried,
    fields,
    identity,
    meant_for,
    payment,
)
from consilium.ledger.api import Digest, OperationContext, Tag, codec

LINES_MAX: Final = 100
MARKS_MAX: Final = 256
"""Of all lines of a claim: each has one for each code of its service."""
USES_MAX: Final = 16
SERVICES_MAX: Final = 16
"""That one authorisation is about."""
UNITS_MAX: Final = 1_000_000
PAYERS_MAX: Final = 4
"""One after the other, for one service."""
ENTRIES_MAX: Final = 256
"""Of a payment to one provider; further ones are operations beside it."""
CLEARED_MAX: Final = 64
HOUR_MS: Final = 3_600_000
ANSWER_MS: Final = {"claim": 30 * DAY_MS, "standard": 7 * DAY_MS, "urgent": 72 * HOUR_MS}
"""So long a payer has to answer: claims for money, and authorisations as 42 CFR 422.568 and 422.572 have them."""
KEPT_MS: Final = 400 * DAY_MS
"""After its last change, so long a claim stands here with its sealed texts."""
CONFIRMED_MS: Final = 400 * DAY_MS
LINE_WEIGHT: Final = 40
"""Reading and writing the mark of one line, and the claims that stand there."""

_CONFIRMED: Final = Tag("consilium/claims/confirmed/1")
_EVIDENCE: Final = Tag("consilium/claims/evidence/1")
_CLAIM: Final = Tag("consilium/claims/id/1")
_SETTLED: Final = Tag("consilium/claims/settled/1")

MARK: Final = fields.Why(
    "a number that only the provider can make: it says nothing, and shows what is billed twice"
)
FACT: Final = fields.Why("which fact a claim rests on: every node checks that it is there, and serves once")
UNITS: Final = fields.Why("how much of an authorisation is left: nobody uses it up twice")
VERSION: Final = fields.Why("a name that serves once: it names neither the patient nor the coverage")

Mark = Annotated[codec.Bytes16, MARK]
Lines = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MARKS_MAX), MARK]
Units = Annotated[int, msgspec.Meta(ge=0, le=UNITS_MAX), UNITS]
Services = Annotated[list[Units], msgspec.Meta(max_length=SERVICES_MAX), UNITS]
Use = Literal["claim", "standard", "urgent"]
"""What it asks for: money, or an authorisation within days or hours."""
State = Literal["denied", "failed", "granted", "open", "paid", "pended", "replaced", "resent", "voided"]
"""`failed`: the payer could not process it. `resent`: another claim corrects this one, which was denied or failed."""
Outcome = Literal["denied", "failed", "granted", "pended", "upheld"]
How = Literal["replaces", "resends"]


# --- bodies ---------------------------------------------------------------------------------------------------------


class Cover(codec.Wire, frozen=True):
    """`claims.cover`: by a payer, one version of a coverage: its first, or a change of days or terms. Whoever has the
    patient's card finds `place` and reads `text` with `key`."""

    place: Annotated[codec.Bytes16, VERSION]
    key: fields.SigningKey
    text: fields.Letter


class Confirm(codec.Wire, frozen=True):
    """`claims.confirm`: by the provider whom the patient's slip names: that a service was given. The slip's key serves
    once. It makes the fact `claims.confirmed`."""

    key: fields.SigningKey
    act: Annotated[carried.CarriedAct, fields.PROOF] | None


class Corrects(codec.Wire, frozen=True):
    """An earlier claim whose place this one takes."""

    claim: fields.Id
    how: Annotated[How, fields.CLOSED]


class Used(codec.Wire, frozen=True):
    """Units of an authorisation: `service` is which of those that it is about, from 0."""

    authorisation: fields.Id
    service: Annotated[int, msgspec.Meta(ge=0, lt=SERVICES_MAX), UNITS]
    units: Annotated[int, msgspec.Meta(ge=1, le=UNITS_MAX), UNITS]


class Evidence(codec.Wire, frozen=True):
    """A fact that the provider could not make alone: its kind, who made it, and what it is about. Another institution
    makes it for the provider (`facts.meant_for`)."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=64), FACT]
    maker: fields.Who
    subject: fields.Id


class Submit(codec.Wire, frozen=True):
    """`claims.submit`: by a provider, to a payer. The claim's id follows from its `name` and the provider's point: so
    nobody takes another's. `after` is the claim that the payer before this one answered. A claim that corrects
    another keeps that one's evidence."""

    claim: fields.Id
    name: Annotated[codec.Bytes16, VERSION]
    payer: fields.Who
    use: Annotated[Use, fields.CLOSED]
    key: fields.SigningKey
    text: fields.Letter
    lines: Lines
    after: fields.Id | None
    corrects: Annotated[Corrects | None, fields.PARTS]
    uses: Annotated[list[Used], msgspec.Meta(max_length=USES_MAX), fields.PARTS]
    evidence: Annotated[Evidence | None, fields.PARTS]


class Answer(codec.Wire, frozen=True):
    """`claims.answer`: by the payer. An authorisation that is granted says how many `units` of each service in all.
    An appeal is granted, or the answer before it `upheld`; who could not read a claim says `failed`."""

    claim: fields.Id
    outcome: Annotated[Outcome, fields.CLOSED]
    text: fields.Letter
    units: Services


class Appeal(codec.Wire, frozen=True):
    """`claims.appeal`: by the provider, against an answer. `text` says why."""

    claim: fields.Id
    text: fields.Letter


class Void(codec.Wire, frozen=True):
    """`claims.void`: by the provider: it should not have been sent. What was paid for it is owed."""

    claim: fields.Id


class Entry(codec.Wire, frozen=True):
    """A claim that is paid, or for which the payer takes `back` what it had paid."""

    claim: fields.Id
    back: Annotated[bool, fields.CLOSED]


class Money(codec.Wire, frozen=True):
    """What moved on the ledger for a payment, named by it (`contracts.kernel.payments`)."""

    currency: Annotated[codec.Bytes16, fields.Why("which money moved: a payment rests on a fact about it")]
    amount: Annotated[
        int, msgspec.Meta(ge=1, le=codec.UINT_MAX), fields.Why("a sum of many claims: it names none")
    ]


class Pay(codec.Wire, frozen=True):
    """`claims.pay`: by the payer, to one provider, for all of these claims or for none. `text` lists the sums. Without
    `money` it is paid outside of the ledger, or more is taken back than paid: who has it back, says so."""

    payment: fields.Id
    provider: fields.Who
    entries: Annotated[list[Entry], msgspec.Meta(min_length=1, max_length=ENTRIES_MAX), fields.PARTS]
    text: fields.Letter
    money: Annotated[Money | None, fields.PARTS]


class Clear(codec.Wire, frozen=True):
    """`claims.clear`: by anybody, of claims whose time here is over: a short receipt stays. Others are left alone."""

    claims: Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CLEARED_MAX), fields.ID]


# --- state and events -----------------------------------------------------------------------------------------------


class Coverage(codec.Wire, frozen=True):
    """A version of a coverage. Payer and place are the key."""

    key: fields.SigningKey
    text: fields.Letter
    since_ms: fields.Time


class Claim(codec.Wire, frozen=True):
    """A claim. `answer_by` is when the payer's time is over; `appealed` the same for an appeal, while one is open.
    `owed`: it was paid, and the payer gets that back. Of an authorisation, `granted` units of each service, and `used`
    ones."""

    provider: fields.Who
    payer: fields.Who
    use: Annotated[Use, fields.CLOSED]
    state: Annotated[State, fields.CLOSED]
    owed: Annotated[bool, fields.CLOSED]
    key: fields.SigningKey
    text: fields.Letter
    reply: fields.Letter | None
    appeal: fields.Letter | None
    submitted_ms: fields.Time
    answer_by: fields.Instant
    appealed: fields.Instant | None
    lines: Lines
    uses: Annotated[list[Used], msgspec.Meta(max_length=USES_MAX), fields.PARTS]
    granted: Services
    used: Services
    evidence: Annotated[codec.Bytes16 | None, fields.PROOF]
    until_ms: fields.Instant


class Billed(codec.Wire, frozen=True):
    """The claims for one service, one for each payer, in their order. Provider and mark are the key: what others
    write under a mark that they saw is theirs."""

    claims: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=PAYERS_MAX), fields.LIST]


class Payment(codec.Wire, frozen=True):
    """That claims were paid together; `text` lists the sums."""

    payer: fields.Who
    provider: fields.Who
    text: fields.Letter
    until_ms: fields.Instant


class Settled(codec.Wire, frozen=True):
    """What stays of a claim: who was to pay, how it ended, and a hash of how it stood, against which a kept copy is
    checked. That payer is not billed for the service again."""

    payer: fields.Who
    state: Annotated[State, fields.CLOSED]
    digest: Annotated[
        codec.Bytes32, fields.Why("a tagged hash of an entry that is gone: kept copies are held against it")
    ]


class Changed(codec.Wire, frozen=True):
    """The data of `claims.changed`. `appealed`: an appeal is open. `payment` is where one made the change."""

    claim: fields.Id
    use: Annotated[Use, fields.CLOSED]
    state: Annotated[State, fields.CLOSED]
    appealed: Annotated[bool, fields.CLOSED]
    payment: fields.Id | None


# --- refusals -------------------------------------------------------------------------------------------------------

ANSWERED: Final = Refusal(
    "claims.answered_before", "The payer has answered this claim.", "A provider who disagrees appeals."
)
BILLED: Final = Refusal(
    "claims.billed_before",
    "A service of this claim is billed to this payer already.",
    "Look for the earlier claim: replace it, or send what was denied again. It may be this very one.",
)
BILLED_TO_ANOTHER: Final = Refusal(
    "claims.billed_to_another_payer",
    "A service of this claim is billed to another payer, and this one is billed as if it were the only one.",
    "Wait for the first payer's answer, and name it.",
)
CLAIM_TAKEN: Final = Refusal(
    "claims.taken", "A claim has this id already.", "Look at it: it may be this very one."
)
EARLIER_SILENT: Final = Refusal(
    "claims.first_payer_silent",
    "The payer before this one has not answered.",
    "Wait for its answer, and name it.",
)
LATER_STANDS: Final = Refusal(
    "claims.later_payer",
    "A later payer's claim rests on what this payer answered.",
    "Void that claim first, and send it again once this payer has answered anew.",
)
NOTHING_OWED: Final = Refusal(
    "claims.nothing_to_take_back",
    "Nothing was paid for this claim, or the claim stands, or the payer has it back.",
    "Only what was paid for a claim that was voided, replaced or won on appeal is taken back, once.",
)
NOTHING_TO_CLEAR: Final = Refusal(
    "claims.nothing_to_clear",
    "None of these claims is over.",
    "A claim stands 400 days after its last change.",
)
NOT_AN_INSTITUTION: Final = Refusal(
    "claims.not_an_institution",
    "Claims go from one institution of the network to another.",
    "Name an institution that is a member, and active.",
)
NOT_DENIED: Final = Refusal(
    "claims.not_denied",
    "Only a claim that was denied, or failed, is sent again.",
    "Replace the other, or void it.",
)
NOT_GRANTED: Final = Refusal(
    "claims.not_granted", "Nothing was granted on this claim, or not yet.", "The payer answers it first."
)
NOT_THE_PAYER: Final = Refusal(
    "claims.not_the_payer", "The claim is for another payer.", "That one answers it."
)
NOT_THE_PROVIDER: Final = Refusal(
    "claims.not_the_provider", "The claim is another provider's.", "That one changes it."
)
PAID_BEFORE: Final = Refusal(
    "claims.paid_before",
    "This claim was paid.",
    "Leave it out. The whole payment was refused, and nothing is booked.",
)
PLACE_TAKEN: Final = Refusal(
    "claims.place_taken",
    "This version of the coverage is there already.",
    "Look at it, and write the next one.",
)
REPLACED: Final = Refusal(
    "claims.replaced_before",
    "The claim was replaced, sent again or voided.",
    "Change the claim that took its place.",
)
TOO_MANY_PAYERS: Final = Refusal(
    "claims.too_many_payers", "Four payers were asked for one service.", "Four is the limit."
)
UNCONFIRMED: Final = Refusal(
    "claims.unconfirmed",
    "The evidence is missing, or served another claim.",
    "The patient, or a third party, confirms each service once.",
)
UNITS_USED: Final = Refusal(
    "claims.units_used_up",
    "Less than that is left of the authorisation.",
    "Bill what is left, or ask the payer for more.",
)
UNKNOWN: Final = Refusal(
    "claims.unknown",
    "There is no such claim, or only its receipt is left.",
    "Compare the number and the network.",
)
UNPAID: Final = Refusal(
    "claims.unpaid",
    "No money moved for this payment: not this sum, in this currency, to this receiver, under its name.",
    "Transfer it in the same transaction. `consilium claims pay` does.",
)
WITHOUT_AUTHORISATION: Final = Refusal(
    "claims.no_authorisation",
    "The authorisation is for another provider or payer, or was not granted.",
    "Ask the payer for one (`consilium claims submit`).",
)

COVERAGES: Final = application_slot("claims", "coverages", (ID_BYTES, ID_BYTES), Coverage, 80)
CLAIMS: Final = application_slot("claims", "claims", (ID_BYTES,), Claim, 6 * 1024)
LINES: Final = application_slot("claims", "lines", (ID_BYTES, ID_BYTES), Billed, 80)
PAYMENTS: Final = application_slot("claims", "payments", (ID_BYTES,), Payment, 96)
SETTLED: Final = application_slot("claims", "settled", (ID_BYTES,), Settled, 64)
CHANGED: Final = EventKind("claims.changed", Changed)
CONFIRMED: Final = FactKind("claims.confirmed")
FREED: Final = FactKind("claims.freed")
"""Evidence that served a claim which was voided."""

_READERS: Final = ("provider", "payer", "key")
COVERAGE_LETTER: Final = LetterKind(COVERAGES, digest="text", readers=("key",))
CLAIM_LETTER: Final = LetterKind(CLAIMS, digest="text", readers=_READERS, until="until_ms")
REPLY_LETTER: Final = LetterKind(CLAIMS, digest="reply", readers=_READERS, until="until_ms")
APPEAL_LETTER: Final = LetterKind(CLAIMS, digest="appeal", readers=_READERS, until="until_ms")
PAYMENT_LETTER: Final = LetterKind(PAYMENTS, digest="text", readers=("provider", "payer"), until="until_ms")

_STANDS: Final = ("granted", "open", "paid", "pended")
_ENDED: Final = ("replaced", "resent", "voided")


# --- questions others ask -------------------------------------------------------------------------------------------


def confirmed_by(key: bytes) -> bytes:
    """What the fact is about that a slip's key confirms (16 bytes)."""
    return bytes(_CONFIRMED.digest(key)[:ID_BYTES])


def evidence_of(evidence: Evidence) -> bytes:
    """How a claim names the evidence that it used up (16 bytes)."""
    return bytes(_EVIDENCE.digest(codec.encode(evidence))[:ID_BYTES])


def settled_digest(claim: Claim) -> Digest:
    """What the receipt of a claim says of how it stood."""
    return _SETTLED.digest(codec.encode(claim))


def claim_of(point: bytes | None, name: bytes) -> bytes:
    """The id of a claim (16 bytes) that the provider with this point names so."""
    return bytes(_CLAIM.digest(point or b"", name)[:ID_BYTES])


def units_left(claim: Claim) -> list[int]:
    """How many units of each service an authorisation has left."""
    return [max(granted - used, 0) for granted, used in zip(claim.granted, claim.used, strict=True)]


def stands(claim: Claim) -> bool:
    """Whether a claim holds its lines and units."""
    return claim.state in _STANDS or claim.appealed is not None


def is_over(claim: Claim) -> bool:
    """Whether nobody waits for anything: a payer that says nothing does not end a claim."""
    is_due = claim.use == "claim" and claim.state in ("granted", "open", "pended")
    return not (is_due or claim.owed or claim.appealed is not None)


# --- handlers -------------------------------------------------------------------------------------------------------


def _cover(body: Cover, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    if COVERAGES.get(context.state, context.sender, body.place) is not None:
        raise PLACE_TAKEN()
    coverage = Coverage(body.key, body.text, context.time_ms)
    COVERAGES.put(context.state, coverage, context.sender, body.place)


def _confirm(body: Confirm, context: OperationContext) -> None:
    if body.act is None or body.act.carrier is None:
        raise UNCONFIRMED("the patient's slip names nobody who may hand it in")
    carried.require(
        body.act, "claims.confirm", msgspec.structs.replace(body, act=None), body.key, context, once=True
    )
    CONFIRMED.make(context, confirmed_by(body.key), context.time_ms + CONFIRMED_MS, UNCONFIRMED)


def _submit(body: Submit, context: OperationContext) -> None:
    for one in (context.sender, body.payer):
        _require_institution(one, context)
    known = identity.IDENTITIES.get(context.state, context.sender)
    if body.claim != claim_of(known.author_point if known else None, body.name):
        raise NOT_THE_PROVIDER("the claim's id is not made of this provider's name")
    if CLAIMS.get(context.state, body.claim) or SETTLED.get(context.state, body.claim):
        raise CLAIM_TAKEN(body.claim.hex())
    if body.after is not None:
        _require_answered(body.after, context)
    earlier = None if body.corrects is None else _correct(body.corrects, context)
    for line in dict.fromkeys(body.lines):
        _bill(line, body, context)
    evidence = None if earlier is None else earlier.evidence
    if body.evidence is not None:
        evidence = _use_evidence(body.evidence, context)
    claim = Claim(
        provider=context.sender,
        payer=body.payer,
        use=body.use,
        state="open",
        owed=False,
        key=body.key,
        text=body.text,
        reply=None,
        appeal=None,
        submitted_ms=context.time_ms,
        answer_by=context.time_ms + ANSWER_MS[body.use],
        appealed=None,
        lines=body.lines,
        uses=body.uses,
        granted=[],
        used=[],
        evidence=evidence,
        until_ms=0,
    )
    _take_units(claim, context)
    _put(body.claim, claim, context)


def _answer(body: Answer, context: OperationContext) -> None:
    claim = _claim(body.claim, context)
    if claim.payer != context.sender:
        raise NOT_THE_PAYER(claim.payer.hex())
    if claim.appealed is None and claim.state not in ("open", "pended"):
        raise ANSWERED(claim.state)
    is_upheld = body.outcome == "upheld"
    if is_upheld != (claim.appealed is not None and body.outcome not in ("granted", "pended")):
        raise ANSWERED("an appeal is granted, or the answer before it upheld")
    if body.units and (claim.use == "claim" or body.outcome != "granted"):
        raise NOT_GRANTED("units are granted with an authorisation")
    after = msgspec.structs.replace(claim, reply=body.text)
    match body.outcome:
        case "upheld":
            after = msgspec.structs.replace(after, appealed=None)
        case "pended":
            after = after if claim.appealed else msgspec.structs.replace(after, state="pended")
        case outcome:
            owed = claim.owed or claim.state == "paid"
            used = [*claim.used, *(0 for _ in body.units)][: max(len(claim.used), len(body.units))]
            granted = [*body.units, *(0 for _ in used)][: len(used)]
            after = msgspec.structs.replace(
                after, state=outcome, owed=owed, granted=granted, used=used, appealed=None
            )
    if not stands(after):
        _give_units_back(claim, context)
    _put(body.claim, after, context)


def _appeal(body: Appeal, context: OperationContext) -> None:
    claim = _own(body.claim, context)
    if claim.appealed is not None or claim.state not in ("denied", "granted", "paid"):
        raise NOT_DENIED("only an answer is appealed against, and one appeal is open at a time")
    for line in dict.fromkeys(claim.lines):
        context.charge(LINE_WEIGHT)
        billed = LINES.get(context.state, context.sender, line)
        if billed is None or body.claim not in billed.claims:
            raise BILLED("since it was denied, another claim was sent for a service of this one")
        later = billed.claims[billed.claims.index(body.claim) + 1 :]
        if any(_still_stands(one, context) for one in later):
            raise LATER_STANDS()
    if not stands(claim):
        _take_units(claim, context)
    appealed = context.time_ms + ANSWER_MS[claim.use]
    _put(body.claim, msgspec.structs.replace(claim, appeal=body.text, appealed=appealed), context)


def _void(body: Void, context: OperationContext) -> None:
    _end(body.claim, _own(body.claim, context), "voided", context)


def _pay(body: Pay, context: OperationContext) -> None:
    if PAYMENTS.get(context.state, body.payment) is not None:
        raise PAID_BEFORE(f"payment {body.payment.hex()}")
    for entry in body.entries:
        context.charge(LINE_WEIGHT)
        claim = _claim(entry.claim, context)
        if claim.payer != context.sender:
            raise NOT_THE_PAYER(claim.payer.hex())
        if claim.provider != body.provider:
            raise NOT_THE_PROVIDER(claim.provider.hex())
        after = _paid_back(claim) if entry.back else _paid(claim)
        _put(entry.claim, after, context, by=body.payment)
    if body.money is not None:
        named = payment(body.money.currency, body.provider, body.money.amount, body.payment)
        PAID.use_up(context, context.sender, named, UNPAID)
    until_ms = context.time_ms + KEPT_MS
    PAYMENTS.put(context.state, Payment(context.sender, body.provider, body.text, until_ms), body.payment)


def _clear(body: Clear, context: OperationContext) -> None:
    done = False
    for identifier in body.claims:
        context.charge(LINE_WEIGHT)
        claim = CLAIMS.get(context.state, identifier)
        paid = PAYMENTS.get(context.state, identifier)
        if claim is not None and context.time_ms >= claim.until_ms and is_over(claim):
            SETTLED.put(context.state, Settled(claim.payer, claim.state, settled_digest(claim)), identifier)
            context.state.delete(CLAIMS.key(identifier))
            done = True
        elif paid is not None and context.time_ms >= paid.until_ms:
            context.state.delete(PAYMENTS.key(identifier))
            done = True
    if not done:
        raise NOTHING_TO_CLEAR()


# --- inside ---------------------------------------------------------------------------------------------------------


def _correct(corrects: Corrects, context: OperationContext) -> Claim:
    """End the claim whose place another takes. Returns it as it was."""
    earlier = _own(corrects.claim, context)
    if corrects.how == "resends" and (
        earlier.state not in ("denied", "failed") or earlier.appealed is not None
    ):
        raise NOT_DENIED(earlier.state)
    _end(corrects.claim, earlier, "resent" if corrects.how == "resends" else "replaced", context)
    return earlier


def _end(
    identifier: bytes, claim: Claim, state: Literal["replaced", "resent", "voided"], context: OperationContext
) -> None:
    if claim.state in _ENDED:
        raise REPLACED(claim.state)
    if stands(claim):
        _give_units_back(claim, context)
    if state == "voided" and claim.evidence is not None:
        FREED.make(context, claim.evidence, context.time_ms + CONFIRMED_MS, UNCONFIRMED)
    owed = claim.owed or claim.state == "paid"
    _put(identifier, msgspec.structs.replace(claim, state=state, owed=owed, appealed=None), context)


def _bill(line: bytes, body: Submit, context: OperationContext) -> None:
    """Put a claim among those for one service, if it may be there."""
    context.charge(LINE_WEIGHT)
    billed = LINES.get(context.state, context.sender, line)
    known = [] if billed is None else billed.claims
    replaced = None if body.corrects is None else body.corrects.claim
    standing = [one for one in known if one == replaced or _still_stands(one, context)]
    place = standing.index(replaced) if replaced in standing else len(standing)
    if any(_payer_of(one, context) == body.payer for one in standing if one != replaced):
        raise BILLED()
    if place and standing[place - 1] != body.after:
        raise BILLED_TO_ANOTHER()
    if standing[place + 1 :]:
        raise LATER_STANDS()
    now = [*standing[:place], body.claim]
    if len(now) > PAYERS_MAX:
        raise TOO_MANY_PAYERS()
    LINES.put(context.state, Billed(now), context.sender, line)


def _still_stands(identifier: bytes, context: OperationContext) -> bool:
    context.charge(LINE_WEIGHT // 2)
    claim = CLAIMS.get(context.state, identifier)
    if claim is not None:
        return stands(claim)
    settled = SETTLED.get(context.state, identifier)
    return settled is not None and settled.state in _STANDS


def _payer_of(identifier: bytes, context: OperationContext) -> bytes | None:
    known = CLAIMS.get(context.state, identifier) or SETTLED.get(context.state, identifier)
    return None if known is None else known.payer


def _use_evidence(evidence: Evidence, context: OperationContext) -> bytes:
    """Use up a fact, or what a voided claim gave back."""
    named = evidence_of(evidence)
    if FREED.stands(context.state, context.time_ms, context.sender, named):
        FREED.use_up(context, context.sender, named, UNCONFIRMED)
        return named
    is_own = evidence.maker == context.sender
    subject = evidence.subject if is_own else meant_for(context.sender, evidence.subject)
    FactKind(evidence.name).use_up(context, evidence.maker, subject, UNCONFIRMED)
    return named


def _require_answered(identifier: bytes, context: OperationContext) -> None:
    """That an earlier payer answered a claim, of which only the receipt may be left."""
    if SETTLED.get(context.state, identifier) is not None:
        return
    earlier = _own(identifier, context)
    if earlier.state in _ENDED:
        raise REPLACED(earlier.state)
    if earlier.reply is None or earlier.state == "pended" or earlier.appealed is not None:
        raise EARLIER_SILENT()


def _paid(claim: Claim) -> Claim:
    if claim.state == "paid":
        raise PAID_BEFORE()
    if claim.use != "claim" or claim.state != "granted":
        raise NOT_GRANTED(claim.state)
    if claim.owed:
        raise PAID_BEFORE("what was paid for it before is taken back first")
    return msgspec.structs.replace(claim, state="paid")


def _paid_back(claim: Claim) -> Claim:
    if not claim.owed:
        raise NOTHING_OWED(claim.state)
    return msgspec.structs.replace(claim, owed=False)


def _take_units(claim: Claim, context: OperationContext) -> None:
    for used in claim.uses:
        known = CLAIMS.get(context.state, used.authorisation)
        if known is None or (known.provider, known.payer, known.state) != (
            claim.provider,
            claim.payer,
            "granted",
        ):
            raise WITHOUT_AUTHORISATION(used.authorisation.hex())
        free = units_left(known)[used.service] if used.service < len(known.used) else 0
        if used.units > free:
            raise UNITS_USED(f"{free} are left")
        _use(used, used.units, known, context)


def _give_units_back(claim: Claim, context: OperationContext) -> None:
    for used in claim.uses:
        known = CLAIMS.get(context.state, used.authorisation)
        if known is not None and used.service < len(known.used):
            _use(used, -used.units, known, context)


def _use(used: Used, units: int, known: Claim, context: OperationContext) -> None:
    """Count units of an authorisation, which lasts for as long as it is used."""
    context.charge(LINE_WEIGHT)
    counted = [one + (units if place == used.service else 0) for place, one in enumerate(known.used)]
    kept = msgspec.structs.replace(known, used=counted, until_ms=context.time_ms + KEPT_MS)
    CLAIMS.put(context.state, kept, used.authorisation)


def _put(identifier: bytes, claim: Claim, context: OperationContext, *, by: bytes | None = None) -> None:
    """Write a claim that changed, and tell it."""
    kept = msgspec.structs.replace(claim, until_ms=context.time_ms + KEPT_MS)
    CLAIMS.put(context.state, kept, identifier)
    changed = Changed(identifier, claim.use, claim.state, claim.appealed is not None, by)
    CHANGED.emit(context, list(dict.fromkeys((claim.provider, claim.payer))), changed)


def _claim(identifier: bytes, context: OperationContext) -> Claim:
    known = CLAIMS.get(context.state, identifier)
    if known is None:
        raise UNKNOWN(identifier.hex())
    return known


def _own(identifier: bytes, context: OperationContext) -> Claim:
    claim = _claim(identifier, context)
    if claim.provider != context.sender:
        raise NOT_THE_PROVIDER(claim.provider.hex())
    return claim


def _require_institution(who: bytes, context: OperationContext) -> None:
    known = identity.IDENTITIES.get(context.state, who)
    is_institution = known is not None and known.kind == identity.INSTITUTION
    if not is_institution or identity.standing(context.state, who) is not None:
        raise NOT_AN_INSTITUTION(who.hex())


CONTRACT: Final = Contract(
    name="claims",
    operations=(
        OperationSpec("claims.cover", Cover, _cover, quota=Quota.CARE),
        OperationSpec("claims.confirm", Confirm, _confirm, quota=Quota.CARE),
        OperationSpec("claims.submit", Submit, _submit, quota=Quota.CARE),
        OperationSpec("claims.answer", Answer, _answer, quota=Quota.CARE),
        OperationSpec("claims.appeal", Appeal, _appeal, quota=Quota.CARE),
        OperationSpec("claims.void", Void, _void, quota=Quota.CARE),
        OperationSpec("claims.pay", Pay, _pay, quota=Quota.CARE),
        OperationSpec("claims.clear", Clear, _clear, quota=Quota.NEVER_REFUSED),
    ),
    slots=(COVERAGES, CLAIMS, LINES, PAYMENTS, SETTLED),
    events=(CHANGED,),
    letters=(COVERAGE_LETTER, CLAIM_LETTER, REPLY_LETTER, APPEAL_LETTER, PAYMENT_LETTER),
    refusals=(
        ANSWERED,
        BILLED,
        BILLED_TO_ANOTHER,
        CLAIM_TAKEN,
        EARLIER_SILENT,
        LATER_STANDS,
        NOTHING_OWED,
        NOTHING_TO_CLEAR,
        NOT_AN_INSTITUTION,
        NOT_DENIED,
        NOT_GRANTED,
        NOT_THE_PAYER,
        NOT_THE_PROVIDER,
        PAID_BEFORE,
        PLACE_TAKEN,
        REPLACED,
        TOO_MANY_PAYERS,
        UNCONFIRMED,
        UNITS_USED,
        UNKNOWN,
        UNPAID,
        WITHOUT_AUTHORISATION,
    ),
)
