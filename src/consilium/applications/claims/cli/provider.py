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
from consilium.applications.claims.cli.context import BookOption, ClaimArgument, ClaimsContext, opened
from consilium.applications.claims.contract import CLAIMS, Use
from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.errors import UNKNOWN_CARD
from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.formats.input_items import InputItems
from consilium.applications.claims.model.adjudication import covers
from consilium.applications.claims.model.documents import TRANSFER_BYTES_MAX, Bill, Names
from consilium.applications.claims.model.explanations import day_in_words
from consilium.applications.claims.workflows import confirmations, eligibility
from consilium.applications.claims.workflows.billing import used_on
from consilium.applications.claims.workflows.confirmations import SLIP_BYTES_MAX, ConfirmationFile
from consilium.applications.claims.workflows.coverage_match import (
    as_payer_names,
    called as called_in,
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
    look = context.shown_card(context.asked_card(code))
    async with opened(session, chosen, book) as office:
        known = await _take(office, look, _names(called or ()))
    cover, today = known.text.cover, office.today
    in_force = covers(cover, today)
    value = {
        "payer": known.view.payer.hex(),
        "in_force": in_force,
        "first_day": None if cover.first_day is None else cover.first_day.isoformat(),
        "last_day": None if cover.last_day is None else cover.last_day.isoformat(),
        "coverage": list(cover.names),
        "patient": list(cover.patient),
    }
    until = "" if cover.last_day is None else f", until the end of {day_in_words(cover.last_day)}"
    name = patient_of(cover)
    said = (
        f"{name} is covered by {known.view.payer.hex()}{until}."
        if in_force
        else f"{name} is not covered today."
    )
    return Answer(
        {"name": name, **value}, f"{said} The coverage's number is {cover.names[-1].rpartition('|')[2]}."
    )


async def _take(office: ClaimsContext, look: bytes, called: Names = ()) -> KnownCover:
    known = await office.book.cover(look)
    shown = await client.payer_of(office.session, look) if known is None else known.view
    return await office.billing.take(shown, called)


def _names(called: Sequence[str]) -> Names:
    """Normalise coverage identifiers that are given as `Coverage/4711`, `system|number` or a bare id."""
    return tuple(one if "|" in one else f"Coverage|{one.removeprefix('Coverage/')}" for one in called)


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
    async with opened(session, chosen, book) as office:
        if file is not None:
            questions = eligibility.read_questions(read_given(file, TRANSFER_BYTES_MAX))
            if len(questions) != 1:
                raise Refused(
                    "cli.bad_value",
                    f"{file}: expected one eligibility request but found {len(questions) or 'none'}",
                )
            question = questions[0]
            known = await _named(office, question.asked)
        else:
            known = await _shown(office, card)
            plan = await office.billing.plans.on(known.text.plan, day or office.today)
            question = parsers.question(known, plan, service or (), day, office.today)
        if known is not None:
            question = replace(question, asked=as_payer_names(question.asked, known))
        cover = None if known is None else known.text.cover
        about = None if known is None else known.text.plan
        plan = await office.billing.plans.on(about, question.first_day or office.today)
        before = () if known is None else await used_on(session, office.book, known.view.look)
        here = datetime.fromtimestamp(session.clock_ms / 1000, UTC).astimezone().tzinfo
        if here is None:
            raise Refused("cli.bad_value", "cannot determine this computer's time zone")
        found = eligibility.judge(question, cover, plan, before, time_ms=session.clock_ms, zone=here)
    if out is not None:
        write_new(out, eligibility.write_answer(question, found))
    return tables.eligible(found)


async def _named(office: ClaimsContext, bill: Bill) -> KnownCover | None:
    """Return the latest version of the coverage that a document refers to, or None if it is unknown."""
    about = await office.book.about(bill, office.session.identity)
    if not about.covers:
        return None
    return await office.billing.take(match_coverage(about.covers, about.linked, bill).view)


async def _shown(office: ClaimsContext, card: str | None) -> KnownCover:
    return await _take(office, context.shown_card(context.asked_card(card)))


# --- claims ---------------------------------------------------------------------------------------------------------


class ClaimOptions(NamedTuple):
    """The command-line options that describe a claim when no file is given."""

    service: str | None
    units: Decimal
    day: date | None
    asked: str | None
    use: Use
    number: str | None
    authorisation: str | None


def _asked(
    service: Annotated[
        str | None, option("--service CODE", "The service: SYSTEM|CODE, or a code from the plan.")
    ] = None,
    units: Annotated[
        Decimal, option("--units N", "The quantity of the service.", parser=parsers.units, show_default="1")
    ] = Decimal(1),
    day: Annotated[
        date | None, option("--day DAY", "The date of service.", parser=parsers.day, show_default="today")
    ] = None,
    asked: Annotated[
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
) -> ClaimOptions:
    use: Use = "urgent" if urgent else "standard" if ask_first else "claim"
    return ClaimOptions(service, units, day, asked, use, number, authorisation)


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
    options: Annotated[ClaimOptions, Made(_asked)],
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
    handed = None if slip is None else confirmations.read(read_given(slip, SLIP_BYTES_MAX))
    look = context.shown_card(card) if card is not None else None if handed is None else handed.look
    async with opened(session, chosen, book) as office:
        if isinstance(what, Path):
            parts = InputItems.of_file(what, bill_of, "Claim")
            if (look is not None or handed is not None) and len(parts.all) > 1:
                raise Refused(
                    "cli.bad_value",
                    f"{what} has {len(parts.all)} claims, but --card and --slip apply to only one",
                )

            async def act(bill: Bill) -> ItemOutcome:
                if look is not None:
                    await _take(office, look, called_in(bill))
                return await _send(office, bill, handed)

            return batches.answer(await batches.each_part(parts, act, lambda one: one.patient), "claims")
        if look is None:
            look = context.shown_card(context.asked_card(None))
        known = await _take(office, look)
        if what is not None:
            bill = parsers.next_payer_claim(await office.claim(what), known, office.today, options.number)
        else:
            bill = await _typed(office, known, options)
        return batches.answer([await _send(office, bill, handed)], "claims")


async def _typed(office: ClaimsContext, known: KnownCover, options: ClaimOptions) -> Bill:
    """Build a claim for one service from the options.

    Raises Refused `cli.bad_value`, `money.*`, `claims.nothing_asked`.
    """
    if options.service is None:
        raise Refused("cli.bad_value", "give a file, or at least --service")
    day = options.day or office.today
    return parsers.claim(
        office.session.identity,
        known,
        await office.billing.plans.on(known.text.plan, day),
        parsers.TypedService(options.service, options.units, day, options.asked),
        today=office.today,
        use=options.use,
        number=options.number,
        authorisation=options.authorisation,
    )


async def _send(office: ClaimsContext, bill: Bill, handed: ConfirmationFile | None) -> ItemOutcome:
    """Submit one claim. A claim that is marked as cancelled voids the claim that was submitted earlier."""
    if bill.cancelled:
        about = await office.book.about(bill, office.session.identity)
        if not about.before:
            raise UNKNOWN_CARD("the claim is marked as cancelled but was never submitted")
        known = about.before[0]
        await office.billing.void_once(known)
    else:
        known = await office.billing.submit(bill, handed=None if handed is None else handed.act)
    (state,) = await office.session.states(CLAIMS, [known.id])
    seen, time_ms = tables.ClaimStatus(known, state), await office.session.tip_ms()
    said = f"{tables.called(known)}: {tables.summary(seen, time_ms)}"
    return ItemOutcome(tables.called(known), said, tables.value(seen, time_ms))


@app.command("confirm", epilog=example("consilium claims confirm visit.slip --node demo/node-0"))
@signed(by=anybody)
async def confirm(
    session: Session,
    slip: Annotated[Path, argument("SLIP", "The patient's signed confirmation file.")],
) -> Answer:
    """Record a patient's service confirmation before it expires after 30 days. Bill later with `submit --slip`."""
    handed = confirmations.read(read_given(slip, SLIP_BYTES_MAX))
    evidence = client.evidence_of(handed.act, session.identity)
    if await client.is_confirmed(session, evidence):
        return Answer(
            {"evidence": evidence.subject.hex()},
            "The confirmation is already recorded and can support a claim.",
        )
    done = await client.confirm(session, handed.act)
    return Answer(
        {"evidence": evidence.subject.hex(), **committed(done)},
        "The confirmation is recorded and can support one claim.",
    )


@app.command("void", epilog=example("consilium claims void 4711 --node demo/node-0"))
@signed(by=anybody)
async def void(session: Session, chosen: Node, claim: ClaimArgument, *, book: BookOption = None) -> Answer:
    """Void a claim that was submitted in error. Any payment for it is owed back to the payer."""
    async with opened(session, chosen, book) as office:
        known = await office.claim(claim)
        await office.billing.void_once(known)
    return Answer({"claim": known.id.hex()}, f"{tables.called(known)} is voided")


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
    async with opened(session, chosen, book) as office:
        known = await office.claim(claim)
        await office.billing.appeal(known, reason)
    return Answer({"claim": known.id.hex()}, f"{tables.called(known)}: the appeal is with the payer !|")
