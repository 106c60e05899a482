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
    exists,
    group,
    hexadecimal,
    hooks,
    naming,
    one_line,
    option,
    options,
    signed,
    variant,
)
from consilium.applications.claims.cli import batches, parsers, printout, tables
from consilium.applications.claims.cli.batches import ItemOutcome
from consilium.applications.claims.cli.context import BookOption, ClaimsContext, open_claims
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
from consilium.applications.claims.model import plan_review
from consilium.applications.claims.model.documents import CoverageDocument, Remittance, ResponseDocument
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
    raw = _read_plan_file(what)
    if copy is not None:
        read_plan(raw)
        write_new(copy, raw)
        return Answer(
            {"file": str(copy)}, f"{copy}: edit it, then publish it with `consilium claims plan {copy}`"
        )
    benefit_plan, content = plan_review.load(raw)
    understood = plan_review.describe(benefit_plan)
    plan_name = name or parsers.document_name(benefit_plan.name)
    digest = await publish_plan(session, content, plan_name, benefit_plan.version)
    json_output = {
        "digest": digest.hex(),
        "name": plan_name,
        "version": benefit_plan.version,
        "from": benefit_plan.from_day.isoformat(),
        "understood": understood,
    }
    title = f"{benefit_plan.name}, version {benefit_plan.version}"
    summary = f"{title}: use `--plan {plan_name}` to cover a patient under it"
    return Answer(json_output, "\n".join([summary, *map(one_line, understood)]))


async def publish_plan(session: Session, plan_json: bytes, plan_name: str, version: int) -> bytes:
    """Publish a plan unless it is already published, and return its digest."""
    digest = document_digest(session.identity, plan_name, version, JSON, plan_json)
    published_versions = await documents.find(session.rpc, session.identity, plan_name)
    if digest not in [document.digest for document in published_versions]:
        await documents.publish(session, plan_json, plan_name, version, JSON)
    return digest


def _read_plan_file(path_or_example: str) -> bytes:
    """Read a plan from a file, or from the built-in example with this name."""
    if path_or_example in examples() and not exists(Path(path_or_example)):
        return (
            files("consilium.applications.claims.model.plans")
            .joinpath(f"{path_or_example}.json")
            .read_bytes()
        )
    return read_given(Path(path_or_example), DOCUMENT_BYTES_MAX)


async def resolve_plan(session: Session, name_or_digest: str) -> bytes:
    """Resolve a plan's name or digest to its digest. Raises Refused `claims.no_plan`."""
    if len(name_or_digest) == 2 * DIGEST_BYTES:
        return hexadecimal(name_or_digest, DIGEST_BYTES, "a document's digest")
    own_documents = await documents.find(session.rpc, session.identity)
    matching_documents = [
        document
        for document in own_documents
        if name_or_digest in (document.about.name, document.digest.hex())
        and document.about.withdrawn_ms is None
    ]
    if not matching_documents:
        plan_names = ", ".join(document.about.name for document in own_documents)
        raise NO_PLAN(
            f"you have not published a plan called {name_or_digest[:80]!r}; your plans are: {plan_names or 'none'}"
        )
    return matching_documents[0].digest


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
    digest = None if plan is None else await resolve_plan(session, plan)
    async with open_claims(session, chosen, book) as claims_context:
        issued_cards: list[IssuedCard] = []

        async def cover_patient(coverage: CoverageDocument) -> ItemOutcome:
            require_own_coverage(coverage, session.identity, payor)
            issued_card = await issue_card(claims_context, coverage, patient, digest)
            issued_cards.append(issued_card)
            return ItemOutcome(
                "", f"code for providers: {issued_card.card.shown.code}", printout.value(issued_card)
            )

        if file is None:
            coverage = await _cover_from_options(claims_context, patient, name, first_day, last_day)
            await cover_patient(coverage)
            answer = printout.answer(issued_cards[0])
        else:
            if name or first_day or last_day:
                raise Refused(
                    "cli.bad_value",
                    f"{file} already gives the names and dates: omit --name, --from and --until",
                )
            parts = InputItems.of_file(file, cover_of, "Coverage")
            outcomes = await batches.run_each_resource(parts, cover_patient, lambda coverage: coverage.names)
            answer = batches.answer(outcomes, "coverages")
            answer = answer if len(outcomes) > 1 else printout.answer(issued_cards[0])
    if print_to is not None:
        printout.write(print_to, issued_cards)
    return answer


async def issue_card(
    claims_context: ClaimsContext,
    coverage: CoverageDocument,
    patient: bytes | None,
    plan_digest: bytes | None,
) -> IssuedCard:
    """Create or update one coverage, keeping values that are not given.

    Raises Refused `cli.bad_value`, `identity.unknown`.
    """
    stored_cover = next(
        (
            known_cover
            for known_cover in await claims_context.book.covers(coverage.names)
            if known_cover.card is not None
        ),
        None,
    )
    stored_patient_id = None if stored_cover is None else stored_cover.text.person
    patient_id = patient or parsers.person_in(coverage) or stored_patient_id
    if patient_id is None:
        raise Refused("cli.bad_value", "the coverage does not identify its patient: give --patient")
    if patient not in (
        None,
        stored_patient_id,
    ):  # a mistyped id would cover a person whom no other payer knows
        await claims_context.session.identity_of(patient_id)
    card = await claims_context.paying.cover(
        coverage, patient_id, plan_digest or (None if stored_cover is None else stored_cover.text.plan)
    )
    return IssuedCard(card, coverage, patient_id, naming.current().called(claims_context.session.identity))


async def _cover_from_options(
    claims_context: ClaimsContext,
    patient: bytes | None,
    patient_name: str | None,
    first_day: date | None,
    last_day: date | None,
) -> CoverageDocument:
    """Build a coverage from command-line options, using the stored values as defaults."""
    if patient is None:
        raise Refused("cli.bad_value", "give a file, or at least --patient")
    payer = claims_context.session.identity
    coverage_identifiers = parsers.coverage(payer, patient, "", None, None).names
    stored_cover = next(iter(await claims_context.book.covers(coverage_identifiers)), None)
    old_coverage = None if stored_cover is None else stored_cover.text.cover
    return parsers.coverage(
        payer,
        patient,
        patient_name
        or (naming.current().called(patient) if old_coverage is None else patient_of(old_coverage)),
        first_day or (claims_context.today if old_coverage is None else old_coverage.first_day),
        last_day or (None if old_coverage is None else old_coverage.last_day),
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
    grant: Annotated[
        bool, option("--grant", "Approve the claim in full, less what previous payers have paid.")
    ] = False,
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
    decision_flags = [by_plan, grant, deny is not None]
    if sum(decision_flags) > 1 or (reviewed and not by_plan) or bool(what) == everything:
        raise Refused(
            "cli.bad_value",
            "give either response files, or claims (or --all) with one of --by-plan, --grant, --deny",
        )
    reason = _check_reason(reason, is_allowed=not everything and deny is None)
    async with open_claims(session, chosen, book) as claims_context:
        if not any(decision_flags):
            files = [
                InputItems.of_file(Path(file_name), parse_response, *RESPONSES) for file_name in what or ()
            ]
            if reason and sum(len(input_file.all) for input_file in files) > 1:
                raise Refused("cli.bad_value", "--reason applies to a file with only one response")
            submit = partial(_answer_document, claims_context, reason)
            outcomes = [
                outcome
                for file in files
                for outcome in await batches.run_each_resource(
                    file, submit, lambda response: response[0].claim
                )
            ]
            return batches.answer(outcomes, "answers")
        claims = (
            await claims_context.undecided_claims()
            if everything
            else [await claims_context.claim(reference) for reference in what or ()]
        )
        if not claims:
            return Answer([], "No claims await a decision.")

        async def decide_claim(claim: KnownClaim) -> ItemOutcome:
            if by_plan:
                reply = await claims_context.paying.decide(claim, reviewed=reviewed, is_distinct=bool(reason))
            else:
                reply = parsers.reply(claim, deny, claims_context.today)
            return await _submit_reply(claims_context, reply, claim, reason)

        outcomes = await batches.run_each(claims, decide_claim, tables.called, lambda claim: claim.look)
        return batches.answer(outcomes, "claims")


def _check_reason(reason: str | None, *, is_allowed: bool) -> str:
    """Check a reviewer's reason. Raises Refused `cli.bad_value`."""
    if reason is not None and not is_allowed:
        raise Refused("cli.bad_value", "--reason approves the claims that you name: omit --all and --deny")
    return "" if reason is None else review_reason(reason)


def parse_response(resource: Resource) -> tuple[ResponseDocument, Resource]:
    """Parse a response, and keep its resource in case it must be read again in the claim's currency."""
    resource.may_omit_currency = True
    return reply_of(resource), resource


async def match_claim(
    claims_context: ClaimsContext, response: tuple[ResponseDocument, Resource]
) -> tuple[ResponseDocument, KnownClaim]:
    """Find the claim of a parsed response. If the response states no currency, read it in that of the claim."""
    reply, resource = response
    claim = await claims_context.paying.find_claim(reply.claim, reply.patient)
    if resource.has_omitted_currency and claim.text.bill.currency:
        resource.currency = claim.text.bill.currency
        reply = reply_of(resource)
        strict.note("A response that states no currency was read in the currency of its claim.")
    return reply, claim


async def _answer_document(
    claims_context: ClaimsContext, reason: str, response: tuple[ResponseDocument, Resource]
) -> ItemOutcome:
    return await _submit_reply(claims_context, *await match_claim(claims_context, response), reason)


async def _submit_reply(
    claims_context: ClaimsContext, reply: ResponseDocument, claim: KnownClaim, reason: str
) -> ItemOutcome:
    answered_claim = await claims_context.paying.answer(reply, claim, reason=reason)
    (state,) = await claims_context.session.states(CLAIMS, [answered_claim.id])
    status = tables.ClaimStatus(answered_claim, state)
    time_ms = await claims_context.session.tip_ms()
    summary = f"{tables.called(answered_claim)}: {tables.summary(status, time_ms)}"
    return ItemOutcome(tables.called(answered_claim), summary, tables.claim_json(status, time_ms))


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
    async with open_claims(session, chosen, book) as claims_context:
        if file is not None:
            parts = InputItems.of_file(file, remittance_of, "PaymentReconciliation")
            outcomes = await batches.run_each_resource(
                parts, partial(_pay_document, claims_context, source), lambda remittance: remittance.payer
            )
            return batches.answer(outcomes, "payments")
        amounts_due = await claims_context.paying.due()
        amounts_by_payee: defaultdict[tuple[bytes, str], list[AmountDue]] = defaultdict(list)
        for amount_due in amounts_due:
            amounts_by_payee[amount_due.claim.provider, amount_due.claim.text.bill.currency].append(
                amount_due
            )
        payment_batches = [
            provider_amounts[start : start + TOGETHER_MAX]
            for (_, code), provider_amounts in amounts_by_payee.items()
            if source in (None, code)
            for start in range(0, len(provider_amounts), TOGETHER_MAX)
        ]
        if not payment_batches:
            currency_note = f" in {source}" if source and amounts_due else ""
            return Answer([], f"No payments are due{currency_note}.")
        outcomes = await batches.run_each(
            payment_batches,
            partial(_pay_due, claims_context, source),
            lambda batch: batch[0].claim.provider.hex(),
            id,
        )
        return batches.answer(outcomes, "payments")


async def _pay_document(
    claims_context: ClaimsContext, source_currency: str | None, remittance: Remittance
) -> ItemOutcome:
    claims = [await claims_context.paying.claim_for_line(part) for part in remittance.parts]
    account = (
        None
        if source_currency is None
        else await ledger_account(claims_context.session, source_currency, claims[0].provider)
    )
    with formatted_amounts(remittance.currency):
        payments = await claims_context.paying.pay(remittance, account)
    return _payment_outcome((remittance.names or ("",))[0].rpartition("|")[2], payments, is_off_ledger=False)


def _payment_outcome(label: str, payments: list[KnownPayment], *, is_off_ledger: bool) -> ItemOutcome:
    json_output = {"payments": [tables.payment_value(payment, {}) for payment in payments]}
    summary = "; ".join(map(tables.payment_summary, payments))
    if is_off_ledger and any(payment.text.remittance.total > 0 for payment in payments):
        summary += ". No money moved on the ledger: make the transfer and quote the payment id."
    return ItemOutcome(label, summary, json_output)


async def _pay_due(
    claims_context: ClaimsContext, source_currency: str | None, amounts_due: list[AmountDue]
) -> ItemOutcome:
    provider = amounts_due[0].claim.provider
    account = (
        None
        if source_currency is None
        else await ledger_account(claims_context.session, source_currency, provider)
    )
    with formatted_amounts(amounts_due[0].claim.text.bill.currency):
        payments = await claims_context.paying.pay_due(amounts_due, account)
    return _payment_outcome(provider.hex(), payments, is_off_ledger=account is None)


async def ledger_account(session: Session, currency_code: str, provider: bytes) -> Account:
    """Return the caller's ledger account through the `currency` and `payments` hooks, whose errors propagate."""
    currency = await hooks.CURRENCY.provider()(session, currency_code, provider)
    if currency.digits != money.digits_of(currency_code):
        raise Refused(
            "money.bad_currency", f"{currency_code} has {currency.digits} decimal places on the ledger"
        )
    transfer = hooks.PAYMENTS.provider()

    async def move(batch_session: Session, transfers: Sequence[tuple[bytes, int, bytes]]) -> None:
        await transfer(batch_session, currency.id, transfers)

    return Account(currency.id, move)
