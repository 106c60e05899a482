"""The `consilium trials` commands for feasibility counts and recruitment."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Annotated, Any

from consilium.appkit import (
    Answer,
    Node,
    argument,
    committed,
    digits,
    example,
    group,
    identity_id,
    institution,
    option,
    patients_in,
    person,
    signed,
    table,
    terminology_of,
    unsigned,
    when,
)
from consilium.applications.trials import client
from consilium.applications.trials.cli import parsers
from consilium.applications.trials.cli.parsers import BookOption, TrialArgument
from consilium.applications.trials.client import recruiting
from consilium.applications.trials.client.recruiting import PatientInvitation, Screening
from consilium.applications.trials.model import eligibility
from consilium.applications.trials.model.private_data import REACH_CHARS_MAX
from consilium.client import Session, read_given
from consilium.contracts.api import SMALLEST
from consilium.ledger.api import DIGEST_BYTES, Refused

app = group()

CallArgument = Annotated[
    bytes, argument("CALL", "The digest printed by `call`.", parser=digits(DIGEST_BYTES, "a call's digest"))
]
Charts = Annotated[
    Path,
    option(
        "--charts PATIENTS",
        "Your patients: a file with one id per line, or the folder created by `records import --patients`.",
    ),
]


@app.command("call", epilog=example("consilium trials call 9f3e… wanted.json --node demo/node-0"))
@signed(by=institution)
async def call(session: Session, trial: TrialArgument, file: parsers.Text) -> Answer:
    """Publish a trial's eligibility criteria, as the sponsor or a site.

    Criteria cover diagnoses, medication, measurements, age, sex and exclusions. The README has an example.
    """
    digest = await recruiting.publish(session, trial, read_given(file, eligibility.FILE_BYTES_MAX))
    return Answer({"call": digest.hex()}, f"published: {digest.hex()}")


@app.command("count", epilog=example("consilium trials count 5b0c… --charts patients --node demo/node-1"))
@signed(by=institution)
async def count(session: Session, chosen: Node, call: CallArgument, charts: Charts) -> Answer:
    """Publish a lower bound on how many of your patients are eligible.

    Only patients who consent to research and are known to be eligible are counted. You can answer once, and a small
    count is never published.
    """
    screened: list[Screening] = []
    tables = await terminology_of(chosen, session)
    least, done = await client.count(
        session, call, patients_in(charts), tables=tables, report=screened.append
    )
    value, lines = _unknown(screened[0], "not counted")
    text = "\n".join([f"published: {_many(least)} known to be eligible", *lines])
    return Answer({"least": least, **value, **committed(done)}, text)


@app.command("counts", epilog=example("consilium trials counts 5b0c… --node demo/node-0"))
@unsigned
async def counts(session: Session, call: CallArgument) -> Answer:
    """Show the number of eligible patients that each institution reported."""
    found = await recruiting.counts(session, await recruiting.call_of(session, call))
    value = [{"institution": who.hex(), "least": one.least} for who, one in found.items()]
    rows = [(who.hex(), _many(one.least)) for who, one in found.items()]
    return Answer(value, table(f"{len(rows)} institutions", ("institution", "known to be eligible"), rows))


@app.command("invite", epilog=example("consilium trials invite 5b0c… --charts patients --node demo/node-1"))
@signed(by=institution)
async def invite(
    session: Session,
    chosen: Node,
    call: CallArgument,
    charts: Charts,
    book_file: BookOption = None,
    include_unknown: Annotated[
        bool,
        option("--include-unknown", "Also invite the patients whose charts do not answer every criterion."),
    ] = False,
) -> Answer:
    """Invite your eligible patients who consent to research, each once per trial.

    No other institution learns who they are or how many there are.
    """
    trial = (await recruiting.call_of(session, call)).trial
    screened: list[Screening] = []
    tables = await terminology_of(chosen, session)
    async with parsers.book_of(session, chosen, trial, book_file) as book:
        asked = await client.invite(
            session,
            call,
            patients_in(charts),
            book,
            tables=tables,
            include_unknown=include_unknown,
            report=screened.append,
        )
    value, lines = _unknown(
        screened[0], "included" if include_unknown else "not invited without --include-unknown"
    )
    return Answer({"asked": asked, **value}, "\n".join([f"patients invited: {asked}", *lines]))


@app.command(
    "invitations", epilog=example("consilium trials invitations --wallet petra.wallet --node demo/node-1")
)
@signed(by=person)
async def invitations(session: Session) -> Answer:
    """See which trials you have been invited to take part in."""
    found = await recruiting.invitations(session)
    value = [
        {
            "trial": one.about.trial.hex(),
            "title": one.criteria.title,
            "about": one.criteria.about,
            "institution": one.about.owner.hex(),
            "until_ms": one.about.until_ms,
            "said_yes": _said_yes(one),
        }
        for one in found
    ]
    rows = [
        (
            one.about.trial.hex(),
            one.criteria.title,
            one.criteria.about,
            one.about.owner.hex(),
            when(one.about.until_ms),
            "yes" if _said_yes(one) else "",
        )
        for one in found
    ]
    columns = ("trial", "title", "about", "invited by", "until", "your answer")
    return Answer(value, table(f"{len(rows)} invitations", columns, rows))


@app.command(
    "answer",
    epilog=example(
        "consilium trials answer 9f3e… --reach 'Petra, 020 7946 0000' --wallet petra.wallet --node demo/node-1",
        "consilium trials answer 9f3e… --no --wallet petra.wallet --node demo/node-1",
    ),
)
@signed(by=person)
async def answer(
    session: Session,
    trial: TrialArgument,
    reach: Annotated[
        str,
        option(
            "--reach TEXT", "To say yes, give your name and contact details. Only the site can read them."
        ),
    ] = "",
    no: Annotated[bool, option("--no", "Say no, or take back a yes. Not answering also means no.")] = False,
    site: Annotated[
        bytes | None,
        option("--site WHO", "The site to contact you, if not the one that invited you.", parser=identity_id),
    ] = None,
) -> Answer:
    """Say whether you are interested in a trial that you were invited to.

    This is not consent: the site will give you more information first. If you say no, nothing is sent.
    """
    said = " ".join(reach.split())
    if bool(said) == no:
        raise Refused("cli.bad_value", "give either your contact details (--reach 'Petra, 020 …') or --no")
    if len(said) > REACH_CHARS_MAX:
        raise Refused("cli.bad_value", f"--reach has {len(said)} characters; the limit is {REACH_CHARS_MAX}")
    invited = await recruiting.invitation_to(session, trial)
    done = await client.answer(session, invited, said or None, site)
    if no:
        told = "nothing was sent, so your answer stays private" if done is None else "your yes is taken back"
    else:
        told = "the site knows how to reach you"
    return Answer({"yes": not no, **({} if done is None else committed(done))}, told)


@app.command("volunteers", epilog=example("consilium trials volunteers 9f3e… --node demo/node-1"))
@signed(by=institution)
async def volunteers(session: Session, trial: TrialArgument) -> Answer:
    """List the patients who said yes to your site, with their contact details."""
    found = await recruiting.volunteers(session, trial)
    value = [{"id": one.id.hex(), "asked_by": one.asked_by.hex(), "reach": one.reach} for one in found]
    rows = [(one.reach or "the contact details have not arrived yet", one.asked_by.hex()) for one in found]
    return Answer(value, table(f"{len(rows)} would take part", ("contact details", "invited by"), rows))


def _unknown(screening: Screening, outcome: str) -> tuple[dict[str, Any], list[str]]:
    """Count the patients of unknown eligibility, in total and by criterion, as JSON and as lines of text."""
    counts = Counter(name for names in screening.unknown.values() for name in names)
    value = {"unknown": len(screening.unknown), "unknown_by_criterion": dict(sorted(counts.items()))}
    lines = [f"  {name} cannot be evaluated for {count}" for name, count in sorted(counts.items())]
    return value, [f"eligibility unknown: {len(screening.unknown)} ({outcome})", *lines] if lines else []


def _many(least: int) -> str:
    return f"at least {least}" if least else f"less than {SMALLEST}"


def _said_yes(one: PatientInvitation) -> bool:
    return one.said is not None and one.said.sealed is not None
