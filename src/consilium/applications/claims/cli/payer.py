"""The `consilium claims plan`, `cover`, `answer` and `pay` commands for payers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import date
from functools import partial
from importlib.resources import files
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import (
    Answer,
    Node,
    anybody,
    argument,
    example,
    group,
    hexadecimal,
    hooks,
    naming,
    option,
    options,
    signed,
    variant,
)
from consilium.applications.claims.cli import batches, parsers, printout, tables
from consilium.applications.claims.cli.batches import ItemOutcome
from consilium.applications.claims.cli.context import BookOption, ClaimsContext, opened
from consilium.applications.claims.cli.printout import IssuedCard
from consilium.applications.claims.contract import CLAIMS
from consilium.applications.claims.database.store import KnownClaim, KnownPayment
from consilium.applications.claims.errors import NO_PLAN
from consilium.applications.claims.formats.fhir_coverages import cover_of
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.formats.fhir_payments import remittance_of
from consilium.applications.claims.formats.fhir_resource import Resource
from consilium.applications.claims.formats.fhir_responses import reply_of
from consilium.applications.claims.formats.input_items import InputItems
from consilium.applications.claims.model.documents import Cover, Remittance, Reply
from consilium.applications.claims.model.plan_terms import read as read_plan
from consilium.applications.claims.model.plans import examples
from consilium.applications.claims.model.totals import formatted_amounts
from consilium.applications.claims.workflows.payer import TOGETHER_MAX, Account, AmountDue, review_reason
from consilium.applications.claims.workflows.payer_match import require_own_coverage
from consilium.client import Session, free_path, published_documents as documents, read_given, write_new
from consilium.contracts.api import DOCUMENT_BYTES_MAX, document_digest
from consilium.formats import money, strict
from consilium.ledger.api import DIGEST_BYTES, Refused

app = group()

JSON: Final = "application/json"
RESPONSES: Final = ("ClaimResponse", "ExplanationOfBenefit")


# --- plans ----------------------------------------------------------------------------------------------------------


@app.command(
    "plan",
    epilog=example(
        "consilium claims plan employer --copy silver.json --node demo/node-1",
        "consilium claims plan silver.json --node demo/node-1",
    ),
)
@signed(by=anybody)
async def plan(
    session: Session,
    what: Annotated[
        str,
        argument("FILE|EXAMPLE", f"The plan file, or a built-in example: {', '.join(examples())}."),
    ],
    copy: Annotated[
        Path | None,
        option(
            "--copy FILE", "Write the plan to a file for editing instead of publishing it.", parser=free_path
        ),
    ] = None,
    name: Annotated[
        str | None,
        option(
            "--name NAME",
            "The name that all versions share: lower-case letters, digits, dots and hyphens.",
            show_default="derived from the plan's title",
        ),
    ] = None,
) -> Answer:
    """Validate and publish a benefit plan, so that payer, providers and patients calculate the same benefits.

    A later version replaces it from that version's start date.
    """
    raw = _plan_file(what)
    found = read_plan(raw)
    if copy is not None:
        write_new(copy, raw)
        return Answer(
            {"file": str(copy)}, f"{copy}: edit it, then publish it with `consilium claims plan {copy}`"
        )
    called = name or parsers.document_name(found.name)
    digest = await publish_plan(session, raw, called, found.version)
    value = {
        "digest": digest.hex(),
        "name": called,
        "version": found.version,
        "from": found.from_day.isoformat(),
    }
    return Answer(
        value, f"{found.name}, version {found.version}: use `--plan {called}` to cover a patient under it"
    )


async def publish_plan(session: Session, raw: bytes, name: str, version: int) -> bytes:
    """Publish a plan unless it is already published, and return its digest."""
    digest = document_digest(session.identity, name, version, JSON, raw)
    known = await documents.find(session.rpc, session.identity, name)
    if digest not in [one.digest for one in known]:
        await documents.publish(session, raw, name, version, JSON)
    return digest


def _plan_file(what: str) -> bytes:
    """Read a plan from a file, or from the built-in example with this name."""
    if what in examples() and not Path(what).exists():
        return files("consilium.applications.claims.model.plans").joinpath(f"{what}.json").read_bytes()
    return read_given(Path(what), DOCUMENT_BYTES_MAX)


async def plan_named(session: Session, text: str) -> bytes:
    """Resolve a plan's name or digest to its digest. Raises Refused `claims.no_plan`."""
    if len(text) == 2 * DIGEST_BYTES:
        return hexadecimal(text, DIGEST_BYTES, "a document's digest")
    own = await documents.find(session.rpc, session.identity)
    found = [
        one for one in own if text in (one.about.name, one.digest.hex()) and one.about.withdrawn_ms is None
    ]
    if not found:
        known = ", ".join(one.about.name for one in own)
        raise NO_PLAN(
            f"you have not published a plan called {text[:80]!r}; your plans are: {known or 'none'}"
        )
    return found[0].digest


# --- coverages ------------------------------------------------------------------------------------------------------


@app.command(
    "cover",
    epilog=example(
        "consilium claims cover --patient 'Ada Example' --plan north-silver --print ada.html --node demo/node-1",
        "consilium claims cover members.ndjson --plan north-silver --print cards.html --node demo/node-1",
    ),
)
@signed(by=anybody)
async def cover(
    session: Session,
    chosen: Node,
    file: Annotated[
        Path | None,
        argument(
            "[FILE]",
            "A file of FHIR R4 Coverage resources, in JSON or XML.",
            show_default="built from the options",
        ),
    ] = None,
    patient: Annotated[
        bytes | None,
        variant(
            options.Patient,
            "The patient's network id, which is the same for all of their insurers.",
            metavar="WHO",
            show_default="unchanged, or from the file",
        ),
    ] = None,
    name: Annotated[
        str | None,
        option("--name NAME", "The patient's name, which you and providers see.", show_default="unchanged"),
    ] = None,
    plan: Annotated[
        str | None,
        option(
            "--plan NAME|DIGEST", "The published plan that defines the benefits.", show_default="unchanged"
        ),
    ] = None,
    first_day: Annotated[
        date | None,
        option(
            "--from DAY", "The first day of coverage.", parser=parsers.day, show_default="unchanged, or today"
        ),
    ] = None,
    last_day: Annotated[
        date | None,
        variant(
            options.Until,
            "The last day of coverage.",
            metavar="DAY",
            parser=parsers.day,
            show_default="unchanged, or none",
        ),
    ] = None,
    print_to: Annotated[
        Path | None,
        option("--print FILE", "Write the member cards to a printable HTML page.", parser=free_path),
    ] = None,
    payor: Annotated[
        str | None,
        option(
            "--payor NAME", "Your institution's name in the file, if it differs from that on the network."
        ),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Create or change a patient's coverage and issue their member card. Set a last day to end it.

    Repeating the command changes nothing.
    """
    digest = None if plan is None else await plan_named(session, plan)
    async with opened(session, chosen, book) as office:
        covered: list[IssuedCard] = []

        async def act(said: Cover) -> ItemOutcome:
            require_own_coverage(said, session.identity, payor)
            done = await issue_card(office, said, patient, digest)
            covered.append(done)
            return ItemOutcome("", f"code for providers: {done.card.shown.code}", printout.value(done))

        if file is None:
            said = await _typed_cover(office, patient, name, first_day, last_day)
            await act(said)
            answer = printout.answer(covered[0])
        else:
            if name or first_day or last_day:
                raise Refused(
                    "cli.bad_value",
                    f"{file} already gives the names and dates: omit --name, --from and --until",
                )
            parts = InputItems.of_file(file, cover_of, "Coverage")
            done = await batches.each_part(parts, act, lambda one: one.names)
            answer = batches.answer(done, "coverages")
            answer = answer if len(done) > 1 else printout.answer(covered[0])
    if print_to is not None:
        printout.write(print_to, covered)
    return answer


async def issue_card(
    office: ClaimsContext, said: Cover, patient: bytes | None, plan: bytes | None
) -> IssuedCard:
    """Create or update one coverage, keeping values that are not given.

    Raises Refused `cli.bad_value`, `identity.unknown`.
    """
    known = next((one for one in await office.book.covers(said.names) if one.card is not None), None)
    before = None if known is None else known.text.person
    person = patient or parsers.person_in(said) or before
    if person is None:
        raise Refused("cli.bad_value", "the coverage does not identify its patient: give --patient")
    if patient not in (
        None,
        before,
    ):  # a mistyped id would cover a person whom no other payer knows
        await office.session.identity_of(person)
    card = await office.paying.cover(said, person, plan or (None if known is None else known.text.plan))
    return IssuedCard(card, said, person, naming.current().called(office.session.identity))


async def _typed_cover(
    office: ClaimsContext,
    patient: bytes | None,
    name: str | None,
    first_day: date | None,
    last_day: date | None,
) -> Cover:
    """Build a coverage from command-line options, using the stored values as defaults."""
    if patient is None:
        raise Refused("cli.bad_value", "give a file, or at least --patient")
    payer = office.session.identity
    names = parsers.coverage(payer, patient, "", None, None).names
    known = next(iter(await office.book.covers(names)), None)
    before = None if known is None else known.text.cover
    return parsers.coverage(
        payer,
        patient,
        name or (naming.current().called(patient) if before is None else patient_of(before)),
        first_day or (office.today if before is None else before.first_day),
        last_day or (None if before is None else before.last_day),
    )


# --- adjudication -----------------------------------------------------------------------------------------------------


@app.command(
    "answer",
    epilog=example(
        "consilium claims answer responses.json --node demo/node-1",
        "consilium claims answer --all --by-plan --node demo/node-1",
        "consilium claims answer 4712 --by-plan --reason 'A second tooth was treated.' --node demo/node-1",
        "consilium claims answer 4711 --deny 'The treatment was cosmetic.' --node demo/node-1",
    ),
)
@signed(by=anybody)
async def answer(
    session: Session,
    chosen: Node,
    what: Annotated[
        list[str] | None,
        argument(
            "[FILE|CLAIM]...",
            "Files of FHIR ClaimResponse resources, or the claims to decide with --by-plan, --grant or "
            "--deny.",
        ),
    ] = None,
    everything: Annotated[bool, option("--all", "Adjudicate all claims that await a decision.")] = False,
    by_plan: Annotated[bool, option("--by-plan", "Decide according to the published plan.")] = False,
    reviewed: Annotated[
        bool,
        option(
            "--reviewed",
            "Confirm that you have reviewed and approve the items that the plan refers for manual review.",
        ),
    ] = False,
    grant: Annotated[bool, option("--grant", "Approve the claim in full.")] = False,
    deny: Annotated[str | None, option("--deny REASON", "Deny the claim for this reason.")] = None,
    reason: Annotated[
        str | None,
        option("--reason TEXT", "Why a claim that was held as a suspected duplicate should be paid."),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Adjudicate claims, prior authorisation requests and appeals from files, by the plan, or manually.

    Each claim is processed independently, so an error in one does not affect the others.
    """
    ways = [by_plan, grant, deny is not None]
    if sum(ways) > 1 or (reviewed and not by_plan) or bool(what) == everything:
        raise Refused(
            "cli.bad_value",
            "give either response files, or claims (or --all) with one of --by-plan, --grant, --deny",
        )
    reason = _reason(reason, is_allowed=not everything and deny is None)
    async with opened(session, chosen, book) as office:
        if not any(ways):
            files = [InputItems.of_file(Path(one), parse_response, *RESPONSES) for one in what or ()]
            if reason and sum(len(one.all) for one in files) > 1:
                raise Refused("cli.bad_value", "--reason applies to a file with only one response")
            submit = partial(_answer_document, office, reason)
            done = [
                one
                for file in files
                for one in await batches.each_part(file, submit, lambda one: one[0].claim)
            ]
            return batches.answer(done, "answers")
        claims = await office.to_answer() if everything else [await office.claim(one) for one in what or ()]
        if not claims:
            return Answer([], "No claims await a decision.")

        async def act(claim: KnownClaim) -> ItemOutcome:
            if by_plan:
                reply = await office.paying.decide(claim, reviewed=reviewed, is_distinct=bool(reason))
            else:
                reply = parsers.reply(claim, deny, office.today)
            return await _answer(office, reply, claim, reason)

        done = await batches.each(claims, act, tables.called, lambda one: one.look)
        return batches.answer(done, "claims")


def _reason(text: str | None, *, is_allowed: bool) -> str:
    """Check a reviewer's reason. Raises Refused `cli.bad_value`."""
    if text is not None and not is_allowed:
        raise Refused("cli.bad_value", "--reason approves the claims that you name: omit --all and --deny")
    return "" if text is None else review_reason(text)


def parse_response(resource: Resource) -> tuple[Reply, Resource]:
    """Parse a response, and keep its resource in case it must be read again in the claim's currency."""
    resource.may_omit_currency = True
    return reply_of(resource), resource


async def with_claim(office: ClaimsContext, response: tuple[Reply, Resource]) -> tuple[Reply, KnownClaim]:
    """Find the claim of a parsed response. If the response states no currency, read it in that of the claim."""
    reply, resource = response
    claim = await office.paying.named(reply.claim, reply.patient)
    if resource.has_omitted_currency and claim.text.bill.currency:
        resource.currency = claim.text.bill.currency
        reply = reply_of(resource)
        strict.note("A response that states no currency was read in the currency of its claim.")
    return reply, claim


async def _answer_document(
    office: ClaimsContext, reason: str, response: tuple[Reply, Resource]
) -> ItemOutcome:
    return await _answer(office, *await with_claim(office, response), reason)


async def _answer(office: ClaimsContext, reply: Reply, claim: KnownClaim, reason: str) -> ItemOutcome:
    known = await office.paying.answer(reply, claim, reason=reason)
    (state,) = await office.session.states(CLAIMS, [known.id])
    seen = tables.ClaimStatus(known, state)
    time_ms = await office.session.tip_ms()
    said = f"{tables.called(known)}: {tables.summary(seen, time_ms)}"
    return ItemOutcome(tables.called(known), said, tables.value(seen, time_ms))


# --- payments -------------------------------------------------------------------------------------------------------


@app.command(
    "pay",
    epilog=example(
        "consilium claims pay --all --node demo/node-1",
        "consilium claims pay --all --from USD --node demo/node-1",
        "consilium claims pay transfer.json --node demo/node-1",
    ),
)
@signed(by=anybody)
async def pay(
    session: Session,
    chosen: Node,
    file: Annotated[
        Path | None, argument("[FILE]", "A file of FHIR PaymentReconciliation resources.")
    ] = None,
    everything: Annotated[
        bool, option("--all", "Pay all approved claims, less recoupments, in one payment to each provider.")
    ] = False,
    source: Annotated[
        str | None,
        option(
            "--from CURRENCY",
            "Transfer the money on the ledger in the same transaction, from your account in this currency.",
            parser=money.currency_code,
            show_default="you pay outside the ledger",
        ),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Pay providers, or record payments made elsewhere. Each payment settles all of its claims or none."""
    if (file is None) != everything:
        raise Refused("cli.bad_value", "give a file, or --all")
    async with opened(session, chosen, book) as office:
        if file is not None:
            parts = InputItems.of_file(file, remittance_of, "PaymentReconciliation")
            done = await batches.each_part(
                parts, partial(_pay_document, office, source), lambda one: one.payer
            )
            return batches.answer(done, "payments")
        due = await office.paying.due()
        groups: defaultdict[tuple[bytes, str], list[AmountDue]] = defaultdict(list)
        for one in due:
            groups[one.claim.provider, one.claim.text.bill.currency].append(one)
        chosen_ones = [
            some[start : start + TOGETHER_MAX]
            for (_, code), some in groups.items()
            if source in (None, code)
            for start in range(0, len(some), TOGETHER_MAX)
        ]
        if not chosen_ones:
            left = f" in {source}" if source and due else ""
            return Answer([], f"No payments are due{left}.")
        done = await batches.each(
            chosen_ones, partial(_pay_due, office, source), lambda one: one[0].claim.provider.hex(), id
        )
        return batches.answer(done, "payments")


async def _pay_document(office: ClaimsContext, source: str | None, remittance: Remittance) -> ItemOutcome:
    claims = [await office.paying.paid_for(part) for part in remittance.parts]
    account = None if source is None else await ledger_account(office.session, source, claims[0].provider)
    with formatted_amounts(remittance.currency):
        paid = await office.paying.pay(remittance, account)
    return _paid((remittance.names or ("",))[0].rpartition("|")[2], paid, is_outside=False)


def _paid(called: str, payments: list[KnownPayment], *, is_outside: bool) -> ItemOutcome:
    value = {"payments": [tables.payment_value(one, {}) for one in payments]}
    said = "; ".join(map(tables.paid, payments))
    if is_outside and any(one.text.remittance.total > 0 for one in payments):
        said += ". No money moved on the ledger: make the transfer and quote the payment id."
    return ItemOutcome(called, said, value)


async def _pay_due(office: ClaimsContext, source: str | None, due: list[AmountDue]) -> ItemOutcome:
    provider = due[0].claim.provider
    account = None if source is None else await ledger_account(office.session, source, provider)
    with formatted_amounts(due[0].claim.text.bill.currency):
        paid = await office.paying.pay_due(due, account)
    return _paid(provider.hex(), paid, is_outside=account is None)


async def ledger_account(session: Session, code: str, provider: bytes) -> Account:
    """Return the caller's ledger account through the `currency` and `payments` hooks, whose errors propagate."""
    found = await hooks.CURRENCY.provider()(session, code, provider)
    if found.digits != money.digits_of(code):
        raise Refused("money.bad_currency", f"{code} has {found.digits} decimal places on the ledger")
    transfer = hooks.PAYMENTS.provider()

    async def move(part: Session, moved: Sequence[tuple[bytes, int, bytes]]) -> None:
        await transfer(part, found.id, moved)

    return Account(found.id, move)
