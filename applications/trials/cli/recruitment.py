"""`consilium trials call`, `count`, `counts`, `invite`, `invitations`, `answer`, `volunteers`: people for a trial."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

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
    unsigned,
    when,
)
from consilium.applications.trials import client
from consilium.applications.trials.cli import parsers
from consilium.applications.trials.cli.parsers import BookOption, TrialArgument
from consilium.applications.trials.model import eligibility
from consilium.applications.trials.model.private_data import REACH_CHARS_MAX
from consilium.applications.trials.operations import recruiting
from consilium.applications.trials.operations.recruiting import Invited
from consilium.client import Session, read_given
from consilium.contracts.api import SMALLEST
from consilium.ledger.api import DIGEST_BYTES, Refused

app = group()

CallArgument = Annotated[
    bytes, argument("CALL", "As `call` printed it.", parser=digits(DIGEST_BYTES, "a call's digest"))
]
Charts = Annotated[
    Path,
    option(
        "--charts PATIENTS",
        "Your patients: a file with an id in each line, or the folder that `records import --patients` made.",
    ),
]


@app.command("call", epilog=example("consilium trials call 9f3e… wanted.json --node demo/node-0"))
@signed(by=institution)
async def call(session: Session, trial: TrialArgument, file: parsers.Text) -> Answer:
    """Publish who may take part, as the sponsor or a site: diagnoses, medicines, age and sex, and what excludes
    somebody. The README has an example."""
    digest = await recruiting.publish(session, trial, read_given(file, eligibility.FILE_BYTES_MAX))
    return Answer({"call": digest.hex()}, f"published: {digest.hex()}")


@app.command("count", epilog=example("consilium trials count 5b0c… --charts patients --node demo/node-1"))
@signed(by=institution)
async def count(session: Session, call: CallArgument, charts: Charts) -> Answer:
    """Say how many of your patients would fit, among those who permit research to you: at least so many, once, and
    never a small number."""
    least, done = await client.count(session, call, patients_in(charts))
    return Answer({"least": least, **committed(done)}, f"published: {_many(least)} would fit")


@app.command("counts", epilog=example("consilium trials counts 5b0c… --node demo/node-0"))
@unsigned
async def counts(session: Session, call: CallArgument) -> Answer:
    """Show how many would fit where, as institutions said it."""
    found = await recruiting.counts(session, await recruiting.call_of(session, call))
    value = [{"institution": who.hex(), "least": one.least} for who, one in found.items()]
    rows = [(who.hex(), _many(one.least)) for who, one in found.items()]
    return Answer(value, table(f"{len(rows)} institutions", ("institution", "would fit"), rows))


@app.command("invite", epilog=example("consilium trials invite 5b0c… --charts patients --node demo/node-1"))
@signed(by=institution)
async def invite(
    session: Session, chosen: Node, call: CallArgument, charts: Charts, book_file: BookOption = None
) -> Answer:
    """Ask your own patients who fit and permit research to you, each once for a trial. Nobody else learns who they are,
    or how many."""
    trial = (await recruiting.call_of(session, call)).trial
    async with parsers.book_of(chosen, trial, book_file) as book:
        asked = await client.invite(session, call, patients_in(charts), book)
    return Answer({"asked": asked}, f"patients who are asked now: {asked}")


@app.command(
    "invitations", epilog=example("consilium trials invitations --wallet petra.wallet --node demo/node-1")
)
@signed(by=person)
async def invitations(session: Session) -> Answer:
    """See for which trials your institution asks you whether you would take part."""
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
    columns = ("trial", "title", "about", "asked by", "until", "you said")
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
        str, option("--reach TEXT", "Yes: your name, and how the site reaches you. Nobody else can read it.")
    ] = "",
    no: Annotated[bool, option("--no", "No, or no more. Saying nothing is no too.")] = False,
    site: Annotated[
        bytes | None, option("--site WHO", "Which site is told, if not who asks you.", parser=identity_id)
    ] = None,
) -> Answer:
    """Say whether you would take part in a trial for which you are asked. It is no consent yet: the site tells you
    more. Of a no nobody learns."""
    said = " ".join(reach.split())
    if bool(said) == no:
        raise Refused(
            "cli.bad_value", "say either how the site reaches you (--reach 'Petra, 020 …'), or --no"
        )
    if len(said) > REACH_CHARS_MAX:
        raise Refused("cli.bad_value", f"--reach has {len(said)} letters; at most {REACH_CHARS_MAX}")
    invited = await recruiting.invitation_to(session, trial)
    done = await client.answer(session, invited, said or None, site)
    if no:
        told = "nothing was sent: nobody learns of it" if done is None else "your yes is taken back"
    else:
        told = "the site knows how to reach you"
    return Answer({"yes": not no, **({} if done is None else committed(done))}, told)


@app.command("volunteers", epilog=example("consilium trials volunteers 9f3e… --node demo/node-1"))
@signed(by=institution)
async def volunteers(session: Session, trial: TrialArgument) -> Answer:
    """See, as a site, who said yes, and how to reach them."""
    found = await recruiting.volunteers(session, trial)
    value = [{"id": one.id.hex(), "asked_by": one.asked_by.hex(), "reach": one.reach} for one in found]
    rows = [(one.reach or "the letter is on its way", one.asked_by.hex()) for one in found]
    return Answer(value, table(f"{len(rows)} would take part", ("how to reach them", "asked by"), rows))


def _many(least: int) -> str:
    return f"at least {least}" if least else f"less than {SMALLEST}"


def _said_yes(one: Invited) -> bool:
    return one.said is not None and one.said.sealed is not None
