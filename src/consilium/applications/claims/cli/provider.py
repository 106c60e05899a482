"""The `consilium claims card`, `eligible`, `submit`, `confirm`, `void` and `appeal` commands for providers."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Annotated, NamedTuple

from msgspec.structs import replace

from consilium.appkit import (
    Answer,
    Made,
    Node,
    anybody,
    argument,
    committed,
    example,
    group,
    option,
    options,
    signed,
    variant,
)
from consilium.applications.claims import client
from consilium.applications.claims.cli import batches, context, parsers, tables
from consilium.applications.claims.cli.batches import ItemOutcome
from consilium.applications.claims.cli.context import BookOption, ClaimArgument, ClaimsContext, open_claims
from consilium.applications.claims.contract import CLAIMS, Use
from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.errors import UNKNOWN_CARD
from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.formats.input_items import InputItems
from consilium.applications.claims.model.adjudication import covers
from consilium.applications.claims.model.documents import TRANSFER_BYTES_MAX, ClaimDocument, Names
from consilium.applications.claims.model.explanations import day_in_words
from consilium.applications.claims.workflows import confirmations, eligibility
from consilium.applications.claims.workflows.billing import used_on
from consilium.applications.claims.workflows.confirmations import SLIP_BYTES_MAX, ConfirmationFile
from consilium.applications.claims.workflows.coverage_match import (
    as_payer_names,
    focal_coverage_names as called_in,
    match_coverage,
)
from consilium.client import Session, read_given, write_new
from consilium.ledger.api import Refused

app = group()

CardOption = Annotated[
    str | None,
    option(
        "--card CODE|FILE",
        "The patient's member card: a code, a link, or a file that contains either.",
        show_default="a card registered earlier if you give a file, otherwise prompted for",
    ),
]
SlipOption = Annotated[
    Path | None,
    option(
        "--slip FILE",
        "The patient's signed confirmation of the service. It serves as evidence and replaces --card.",
    ),
]


# --- cards ----------------------------------------------------------------------------------------------------------


@app.command(
    "card",
    epilog=example(
        "consilium claims card KBR4-… --node demo/node-0",
        "consilium claims card KBR4-… --called Coverage/4711 --node demo/node-0",
    ),
)
@signed(by=anybody)
async def card(
    session: Session,
    chosen: Node,
    code: Annotated[
        str | None,
        argument(
            "[CODE|FILE]",
            "The patient's member card: a code, a link, or a file that contains either.",
            show_default="prompted for: scan or type it",
        ),
    ] = None,
    called: Annotated[
        list[str] | None,
        option(
            "--called NAME",
            "The identifier that your own system's claims use for this coverage. Can be repeated.",
        ),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Register a patient's member card, and show their payer and coverage period. Do this once before billing."""
    card_code = context.provider_card_code(context.prompt_for_card(code))
    async with open_claims(session, chosen, book) as claims_context:
        known_cover = await _register_card(claims_context, card_code, _coverage_names(called or ()))
    cover, today = known_cover.text.cover, claims_context.today
    is_in_force = covers(cover, today)
    json_output = {
        "payer": known_cover.view.payer.hex(),
        "in_force": is_in_force,
        "first_day": None if cover.first_day is None else cover.first_day.isoformat(),
        "last_day": None if cover.last_day is None else cover.last_day.isoformat(),
        "coverage": list(cover.names),
        "patient": list(cover.patient),
    }
    end_text = "" if cover.last_day is None else f", until the end of {day_in_words(cover.last_day)}"
    name = patient_of(cover)
    summary = (
        f"{name} is covered by {known_cover.view.payer.hex()}{end_text}."
        if is_in_force
        else f"{name} is not covered today."
    )
    return Answer(
        {"name": name, **json_output},
        f"{summary} The coverage's number is {cover.names[-1].rpartition('|')[2]}.",
    )


async def _register_card(
    claims_context: ClaimsContext, card_code: bytes, coverage_names: Names = ()
) -> KnownCover:
    registered_cover = await claims_context.book.cover(card_code)
    public_card = (
        await client.payer_of(claims_context.session, card_code)
        if registered_cover is None
        else registered_cover.view
    )
    return await claims_context.billing.register_card(public_card, coverage_names)


def _coverage_names(identifiers: Sequence[str]) -> Names:
    """Normalise coverage identifiers that are given as `Coverage/4711`, `system|number` or a bare id."""
    return tuple(
        identifier if "|" in identifier else f"Coverage|{identifier.removeprefix('Coverage/')}"
        for identifier in identifiers
    )


# --- eligibility ------------------------------------------------------------------------------------------------------


@app.command(
    "eligible",
    epilog=example(
        "consilium claims eligible --card KBR4-… --service PHYSIO --node demo/node-0",
        "consilium claims eligible request.json --out response.json --node demo/node-0",
    ),
)
@signed(by=anybody)
async def eligible(
    session: Session,
    chosen: Node,
    file: Annotated[
        Path | None,
        argument(
            "[FILE]",
            "A file with one FHIR CoverageEligibilityRequest.",
            show_default="built from the options",
        ),
    ] = None,
    card: CardOption = None,
    service: Annotated[
        list[str] | None, option("--service CODE", "Estimate the benefit for this service. Can be repeated.")
    ] = None,
    day: Annotated[
        date | None, option("--day DAY", "The date of service.", parser=parsers.day, show_default="today")
    ] = None,
    out: Annotated[
        Path | None,
        variant(options.OutFile, "Write the result as a FHIR CoverageEligibilityResponse."),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Check a patient's eligibility on a date and estimate the benefits, without contacting the payer.

    The estimate cannot include what the patient has paid to other providers this year.
    """
    async with open_claims(session, chosen, book) as claims_context:
        if file is not None:
            questions = eligibility.read_questions(read_given(file, TRANSFER_BYTES_MAX))
            if len(questions) != 1:
                raise Refused(
                    "cli.bad_value",
                    f"{file}: expected one eligibility request but found {len(questions) or 'none'}",
                )
            question = questions[0]
            known_cover = await _find_cover(claims_context, question.asked)
        else:
            known_cover = await _register_typed_card(claims_context, card)
            plan = await claims_context.billing.plans.on(known_cover.text.plan, day or claims_context.today)
            question = parsers.question(known_cover, plan, service or (), day, claims_context.today)
        if known_cover is not None:
            question = replace(question, asked=as_payer_names(question.asked, known_cover))
        cover = None if known_cover is None else known_cover.text.cover
        plan_digest = None if known_cover is None else known_cover.text.plan
        plan = await claims_context.billing.plans.on(plan_digest, question.first_day or claims_context.today)
        earlier_usage = (
            ()
            if known_cover is None
            else await used_on(session, claims_context.book, known_cover.view.look, plan=plan)
        )
        local_zone = datetime.fromtimestamp(session.clock_ms / 1000, UTC).astimezone().tzinfo
        if local_zone is None:
            raise Refused("cli.bad_value", "cannot determine this computer's time zone")
        estimate = eligibility.judge(
            question, cover, plan, earlier_usage, time_ms=session.clock_ms, zone=local_zone
        )
    if out is not None:
        write_new(out, eligibility.write_answer(question, estimate))
    return tables.eligible(estimate)


async def _find_cover(claims_context: ClaimsContext, bill: ClaimDocument) -> KnownCover | None:
    """Return the latest version of the coverage that a document refers to, or None if it is unknown."""
    related = await claims_context.book.related_records(bill, claims_context.session.identity)
    if not related.covers:
        return None
    return await claims_context.billing.register_card(
        match_coverage(related.covers, related.linked, bill).view
    )


async def _register_typed_card(claims_context: ClaimsContext, typed_card: str | None) -> KnownCover:
    return await _register_card(
        claims_context, context.provider_card_code(context.prompt_for_card(typed_card))
    )


# --- claims ---------------------------------------------------------------------------------------------------------


class ClaimOptions(NamedTuple):
    """The command-line options that describe a claim when no file is given."""

    service: str | None
    units: Decimal
    day: date | None
    charge: str | None
    use: Use
    number: str | None
    authorisation: str | None
    place: str | None = None


def _claim_options(
    service: Annotated[
        str | None, option("--service CODE", "The service: SYSTEM|CODE, or a code from the plan.")
    ] = None,
    units: Annotated[
        Decimal, option("--units N", "The quantity of the service.", parser=parsers.units, show_default="1")
    ] = Decimal(1),
    day: Annotated[
        date | None, option("--day DAY", "The date of service.", parser=parsers.day, show_default="today")
    ] = None,
    charge: Annotated[
        str | None,
        option("--sum AMOUNT", "The total charge, such as '120 USD'.", show_default="the plan's price"),
    ] = None,
    ask_first: Annotated[
        bool,
        option(
            "--ask", "Request prior authorisation for a planned service. The payer has seven days to decide."
        ),
    ] = False,
    urgent: Annotated[
        bool, option("--urgent", "Request expedited prior authorisation. The payer has 72 hours to decide.")
    ] = False,
    number: Annotated[
        str | None,
        option("--number TEXT", "Your number for the claim.", show_default="derived from the other options"),
    ] = None,
    authorisation: Annotated[
        str | None,
        option("--authorisation NUMBER", "The number of the prior authorisation for this service."),
    ] = None,
    place: Annotated[
        str | None,
        option("--place CODE", "The place of service, such as 11 for an office.", parser=parsers.place),
    ] = None,
) -> ClaimOptions:
    use: Use = "urgent" if urgent else "standard" if ask_first else "claim"
    return ClaimOptions(service, units, day, charge, use, number, authorisation, place)


@app.command(
    "submit",
    epilog=example(
        "consilium claims submit claims.json --node demo/node-0",
        "consilium claims submit --card KBR4-… --service VISIT --sum '120 USD' --node demo/node-0",
        "consilium claims submit 4711 --card 9QWE-… --node demo/node-0   # the rest, to the next payer",
    ),
)
@signed(by=anybody)
async def submit(
    session: Session,
    chosen: Node,
    options: Annotated[ClaimOptions, Made(_claim_options)],
    what: Annotated[
        Path | str | None,
        argument(
            "[FILE|CLAIM]",
            "A file of FHIR Claim resources, or an adjudicated claim to send on to the patient's next payer.",
            parser=context.file_or_name,
            show_default="built from the options",
        ),
    ] = None,
    card: CardOption = None,
    slip: SlipOption = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Submit claims or prior authorisation requests. Each is processed independently, and resubmitting is safe."""
    confirmation = None if slip is None else confirmations.read(read_given(slip, SLIP_BYTES_MAX))
    card_code = (
        context.provider_card_code(card)
        if card is not None
        else None
        if confirmation is None
        else confirmation.card_code
    )
    async with open_claims(session, chosen, book) as claims_context:
        if isinstance(what, Path):
            parts = InputItems.of_file(what, bill_of, "Claim")
            if (card_code is not None or confirmation is not None) and len(parts.all) > 1:
                raise Refused(
                    "cli.bad_value",
                    f"{what} has {len(parts.all)} claims, but --card and --slip apply to only one",
                )

            async def submit_bill(bill: ClaimDocument) -> ItemOutcome:
                if card_code is not None:
                    await _register_card(claims_context, card_code, called_in(bill))
                return await _submit_claim(claims_context, bill, confirmation)

            return batches.answer(
                await batches.run_each_resource(parts, submit_bill, lambda claim_bill: claim_bill.patient),
                "claims",
            )
        if card_code is None:
            card_code = context.provider_card_code(context.prompt_for_card(None))
        known_cover = await _register_card(claims_context, card_code)
        if what is not None:
            bill = parsers.next_payer_claim(
                await claims_context.claim(what), known_cover, claims_context.today, options.number
            )
        else:
            bill = await _claim_from_options(claims_context, known_cover, options)
        return batches.answer([await _submit_claim(claims_context, bill, confirmation)], "claims")


async def _claim_from_options(
    claims_context: ClaimsContext, known_cover: KnownCover, options: ClaimOptions
) -> ClaimDocument:
    """Build a claim for one service from the options.

    Raises Refused `cli.bad_value`, `money.*`, `claims.nothing_asked`.
    """
    if options.service is None:
        raise Refused("cli.bad_value", "give a file, or at least --service")
    day = options.day or claims_context.today
    return parsers.claim(
        claims_context.session.identity,
        known_cover,
        await claims_context.billing.plans.on(known_cover.text.plan, day),
        parsers.TypedService(options.service, options.units, day, options.charge, options.place),
        today=claims_context.today,
        use=options.use,
        number=options.number,
        authorisation=options.authorisation,
    )


async def _submit_claim(
    claims_context: ClaimsContext, bill: ClaimDocument, confirmation: ConfirmationFile | None
) -> ItemOutcome:
    """Submit one claim. A claim that is marked as cancelled voids the claim that was submitted earlier."""
    if bill.cancelled:
        related = await claims_context.book.related_records(bill, claims_context.session.identity)
        if not related.before:
            raise UNKNOWN_CARD("the claim is marked as cancelled but was never submitted")
        known_claim = related.before[0]
        await claims_context.billing.void_once(known_claim)
    else:
        known_claim = await claims_context.billing.submit(
            bill, handed=None if confirmation is None else confirmation.confirmation
        )
    (state,) = await claims_context.session.states(CLAIMS, [known_claim.id])
    status, time_ms = tables.ClaimStatus(known_claim, state), await claims_context.session.tip_ms()
    summary = f"{tables.called(known_claim)}: {tables.summary(status, time_ms)}"
    return ItemOutcome(tables.called(known_claim), summary, tables.claim_json(status, time_ms))


@app.command("confirm", epilog=example("consilium claims confirm visit.slip --node demo/node-0"))
@signed(by=anybody)
async def confirm(
    session: Session,
    slip: Annotated[Path, argument("SLIP", "The patient's signed confirmation file.")],
) -> Answer:
    """Record a patient's service confirmation before it expires after 30 days. Bill later with `submit --slip`."""
    confirmation = confirmations.read(read_given(slip, SLIP_BYTES_MAX))
    evidence = client.evidence_of(confirmation.confirmation, session.identity)
    if await client.is_confirmed(session, evidence):
        return Answer(
            {"evidence": evidence.subject.hex()},
            "The confirmation is already recorded and can support a claim.",
        )
    commit_result = await client.confirm(session, confirmation.confirmation)
    return Answer(
        {"evidence": evidence.subject.hex(), **committed(commit_result)},
        "The confirmation is recorded and can support one claim.",
    )


@app.command("void", epilog=example("consilium claims void 4711 --node demo/node-0"))
@signed(by=anybody)
async def void(session: Session, chosen: Node, claim: ClaimArgument, *, book: BookOption = None) -> Answer:
    """Void a claim that was submitted in error. Any payment for it is owed back to the payer."""
    async with open_claims(session, chosen, book) as claims_context:
        known_claim = await claims_context.claim(claim)
        await claims_context.billing.void_once(known_claim)
    return Answer({"claim": known_claim.id.hex()}, f"{tables.called(known_claim)} is voided")


@app.command(
    "appeal",
    epilog=example("consilium claims appeal 4711 --reason 'The fracture was old.' --node demo/node-0"),
)
@signed(by=anybody)
async def appeal(
    session: Session,
    chosen: Node,
    claim: ClaimArgument,
    reason: Annotated[str, option("--reason TEXT", "The grounds for the appeal, which the payer reads.")],
    *,
    book: BookOption = None,
) -> Answer:
    """Appeal against a payer's decision. The payer has the same deadline as for a new claim."""
    async with open_claims(session, chosen, book) as claims_context:
        known_claim = await claims_context.claim(claim)
        await claims_context.billing.appeal(known_claim, reason)
    return Answer(
        {"claim": known_claim.id.hex()},
        f"{tables.called(known_claim)}: the appeal has been sent to the payer",
    )
