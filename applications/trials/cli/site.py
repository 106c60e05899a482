"""`consilium trials consent`, `enrol`, `enter`, `correct` …: what a site does with its participants and their data."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    FindNode,
    Made,
    Node,
    anybody,
    argument,
    beginning,
    committed,
    example,
    group,
    identity_id,
    open_wallet,
    option,
    options,
    signed,
    variant,
)
from consilium.applications.trials import client
from consilium.applications.trials.cli import output, parsers
from consilium.applications.trials.cli.parsers import BookOption, PersonArgument, Reason, TrialArgument
from consilium.applications.trials.contract.participants import PARTICIPANTS
from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.errors import NAME_TAKEN
from consilium.applications.trials.formats import odm, spreadsheet
from consilium.applications.trials.model import participant_key
from consilium.applications.trials.operations import data_entry, data_import, queries
from consilium.applications.trials.store import Person
from consilium.client import SECRET_MODE, Session, Wallet, read_given, write_new
from consilium.contracts.api import DAY_MS
from consilium.formats import OfficialNumber
from consilium.ledger.api import Refused

app = group()

Custodians = Annotated[
    list[str] | None,
    variant(
        options.Custodian,
        "A node of an institution that makes a part of the tag; again for each.",
        show_default="all, through --node",
    ),
]
By = Annotated[str, option("--by NAME", "Who enters it.")]


def _signer(
    signer_file: Annotated[
        Path | None, option("--signer FILE", "Their own wallet: then they sign what they enter.")
    ] = None,
    signer_passphrase_file: Annotated[
        Path | None, option("--signer-passphrase-file FILE", "As --passphrase-file, of --signer.")
    ] = None,
) -> Wallet | None:
    return None if signer_file is None else open_wallet(signer_file, signer_passphrase_file)


Signer = Annotated[Wallet | None, Made(_signer)]


def _number(
    number: Annotated[
        Path | None,
        option(
            "--number FILE",
            "A file with their official number, such as gb-nhs:943 476 5919. It does not leave this computer.",
        ),
    ] = None,
) -> OfficialNumber | None:
    return None if number is None else parsers.number_in(number)


@app.command(
    "consent",
    epilog=example(
        "consilium trials consent 9f3e… P01 --node demo/node-1",
        "consilium trials consent 9f3e… P02 --of-age 2028-02-15 --node demo/node-1",
    ),
)
@signed(by=anybody)
async def consent(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    name: Annotated[str, argument("NAME", "What your site calls them.")],
    of_age: Annotated[
        int | None,
        option(
            "--of-age DATE",
            "A parent signs: from that day on their child must consent in person. It stays in the book.",
            parser=beginning,
        ),
    ] = None,
    lost: Annotated[
        bool, option("--lost", "They have consented, and lost their slip: another takes its place.")
    ] = False,
    form: parsers.FormOption = None,
    book_file: BookOption = None,
) -> Answer:
    """Let somebody consent to the form in force, here at the site. They get a slip: with its code they sign a newer
    form, and leave, from anywhere."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        course, now_ms = (await queries.look(session, trial)).course, await session.tip_ms()
        form = queries.form_to_sign(course, form, now_ms)
        if of_age is not None and of_age <= now_ms:
            raise Refused("cli.bad_value", "--of-age is the day on which they come of age, and has passed")
        known = book.person(name)
        is_there = known is not None and await session.state(PARTICIPANTS, known.participant) is not None
        if is_there and not lost:
            raise NAME_TAKEN(name)
        if lost and not is_there:
            raise UNKNOWN(f"{name!r} has not consented in {book.path}, and so has no slip to lose")
        own = participant_key.new()
        who = known.participant if known is not None and is_there else own.participant
        until_ms = now_ms + DAY_MS
        act = own.consent(session.chain_id, trial, session.identity, form, until_ms=until_ms, participant=who)
        if not is_there:
            await book.know(Person(participant=who, name=name, of_age_ms=of_age))
        done = await client.consent(session, act)
    value = {"participant": who.hex(), "form": form, "code": own.code, **committed(done)}
    told = f"{name} has consented to form {form}, with the id {who.hex()}. Their slip, for them alone: {own.code}"
    return Answer(value, told)


@app.command(
    "enrol",
    epilog=example(
        "consilium trials enrol 9f3e… P01 --number number.txt --custodian demo/node-0 --custodian demo/node-2 "
        "--node demo/node-1"
    ),
)
@signed(by=anybody)
async def enrol(
    session: Session,
    chosen: Node,
    find: FindNode,
    trial: TrialArgument,
    who: PersonArgument,
    number: Annotated[OfficialNumber | None, Made(_number)] = None,
    custodian: Custodians = None,
    book_file: BookOption = None,
) -> Answer:
    """Enrol who has consented. Custodians make a tag of their official number together: it finds who is enrolled
    already, or is in a trial that excludes this one. Nobody found means *not known to be enrolled*."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        participant = parsers.whose(book, who)
        data_entry.require_own_consent(book, participant, await session.tip_ms())
    async with parsers.tagging(session, number, [find(one) for one in custodian or ()]) as tag:
        done = await client.enrol(session, participant, tag)
    value = {"participant": participant.hex(), **committed(done)}
    return Answer(
        value,
        f"{who} is enrolled"
        + ("" if number else "; without a number, a second enrolment would not be noticed"),
    )


@app.command(
    "randomise", epilog=example("consilium trials randomise 9f3e… P01 --stratum 0 --node demo/node-1")
)
@signed(by=anybody)
async def randomise(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    who: PersonArgument,
    stratum: Annotated[int, option("--stratum N", "As the protocol's annex numbers them.", min=0)] = 0,
    book_file: BookOption = None,
) -> Answer:
    """Give a participant the next place in the list. The keeper tells the pharmacy what stands there."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        participant = parsers.whose(book, who)
        data_entry.require_own_consent(book, participant, await session.tip_ms())
    done = await client.randomise(session, participant, stratum)
    one = await queries.participant(session, participant)
    value = {"participant": participant.hex(), "stratum": stratum, "place": one.place, **committed(done)}
    return Answer(value, f"{who} has place {one.place} of stratum {stratum}")


@app.command("people", epilog=example("consilium trials people 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def people(
    session: Session, chosen: Node, trial: TrialArgument, book_file: BookOption = None
) -> Answer:
    """List your site's participants with their ids, and who has to sign a newer form by when."""
    course = (await queries.look(session, trial)).course
    async with parsers.book_of(chosen, trial, book_file) as book:
        names = {who: one.name for who, one in book.people.items()}
    found = await session.states(PARTICIPANTS, list(names)) if names else []
    known = [(who, names[who], one) for who, one in zip(names, found, strict=True) if one is not None]
    return output.people(known, course)


@app.command("discharge", epilog=example("consilium trials discharge 9f3e… P01 --node demo/node-1"))
@signed(by=anybody)
async def discharge(
    session: Session, chosen: Node, trial: TrialArgument, who: PersonArgument, book_file: BookOption = None
) -> Answer:
    """End somebody's part who has not said so themselves. What was recorded before stays."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        participant = parsers.whose(book, who)
    done = await client.discharge(session, participant)
    return Answer({"participant": participant.hex(), **committed(done)}, f"{who} takes part no more")


@app.command(
    "enter",
    epilog=example("consilium trials enter 9f3e… P01 'visit 1/pain' 6 --by 'Dr Lee' --node demo/node-1"),
)
@signed(by=anybody)
async def enter(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    who: PersonArgument,
    what: Annotated[str, argument("WHAT", "Which value.")],
    value: Annotated[str, argument("VALUE", "What it is.")],
    by: By,
    signer: Signer = None,
    book_file: BookOption = None,
) -> Answer:
    """Write a value into the site's book. `record` hands in what is new."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        entry = await data_entry.enter(
            session, book, parsers.whose(book, who), what, value, by=by, signer=signer
        )
    return Answer(
        {"entry": entry.number, "what": what, "value": value}, f"entry {entry.number}: {what} is {value}"
    )


@app.command(
    "correct",
    epilog=example(
        "consilium trials correct 9f3e… 12 62 --reason 'digits swapped' --by 'Dr Lee' --node demo/node-1"
    ),
)
@signed(by=anybody)
async def correct(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    number: Annotated[int, argument("ENTRY", "Its number.", min=1)],
    value: Annotated[str, argument("VALUE", "What is right.")],
    by: By,
    reason: Reason = "",
    signer: Signer = None,
    book_file: BookOption = None,
) -> Answer:
    """Correct an entry. The earlier value stays readable, with who corrected it, when and why."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        entry = await data_entry.correct(session, book, number, value, by=by, reason=reason, signer=signer)
    return Answer(
        {"entry": entry.number, "of": number, "value": value}, f"entry {entry.number} corrects {number}"
    )


@app.command("grown", epilog=example("consilium trials grown 9f3e… P02 --by 'Dr Lee' --node demo/node-1"))
@signed(by=anybody)
async def grown(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    who: PersonArgument,
    by: By,
    form: parsers.FormOption = None,
    book_file: BookOption = None,
) -> Answer:
    """Let somebody who came of age consent in person. That stays in the book, so that no date on the ledger tells a
    birthday; their own slip speaks there after `hand-over`."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        own = await data_entry.grown(session, book, parsers.whose(book, who), by=by, form=form)
    return Answer({"code": own.code}, f"{who} has consented in person. Their own slip: {own.code}")


@app.command("hand-over", epilog=example("consilium trials hand-over 9f3e… P02 P07 --node demo/node-1"))
@signed(by=anybody)
async def hand_over(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    who: Annotated[list[str], argument("WHO...", "Who came of age.")],
    book_file: BookOption = None,
) -> Answer:
    """Let the own slips of those speak who came of age, in the place of their parents'. Do it for all of them on the
    first day of a quarter."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        for one in who:
            await client.consent(session, data_entry.own_consent(book, parsers.whose(book, one)))
    return Answer({"handed_over": len(who)}, f"{len(who)} speak for themselves")


@app.command("record", epilog=example("consilium trials record 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def record(
    session: Session, chosen: Node, trial: TrialArgument, book_file: BookOption = None
) -> Answer:
    """Hand in what is new in the site's book, sealed for sponsor and monitors: once a day. Nothing is handed in
    twice."""
    async with parsers.book_of(chosen, trial, book_file) as book:
        done = await client.record(session, trial, book)
        count = len(book.entries)
    return Answer({"entries": count, "batches": len(done)}, f"all {count} entries are handed in")


@app.command(
    "import",
    epilog=example(
        "consilium trials import 9f3e… visits.xml --node demo/node-1",
        "consilium trials import 9f3e… visits.csv --node demo/node-1",
    ),
)
@signed(by=anybody)
async def import_(
    session: Session, chosen: Node, trial: TrialArgument, file: parsers.Text, book_file: BookOption = None
) -> Answer:
    """Take what another system exported as CDISC ODM, or a spreadsheet as CSV, into the site's book: what differs is a
    correction, and needs its reason. Subjects go by the names that your site gave its participants. The same file again
    changes nothing.

    A spreadsheet has a column `participant`, and one for each value; if you like also `visit`, `by` and `reason`.
    """
    raw = read_given(file, odm.FILE_BYTES_MAX)
    if spreadsheet.is_table(raw):
        items = await asyncio.to_thread(spreadsheet.read, raw)
    else:
        items = list((await asyncio.to_thread(odm.read, raw)).items)
    async with parsers.book_of(chosen, trial, book_file) as book:
        taken = await data_import.take(session, book, items)
    return output.taken(taken)


@app.command("export", epilog=example("consilium trials export 9f3e… --out data.xml --node demo/node-1"))
@signed(by=anybody)
async def export(
    session: Session,
    trial: TrialArgument,
    out: options.OutFile,
    site: Annotated[
        bytes | None, option("--site WHO", "Whose data, if not your own.", parser=identity_id)
    ] = None,
) -> Answer:
    """Write a site's data with its whole trail, as CDISC ODM: what was handed in, held against the ledger."""
    whose = site or session.identity
    entries = await data_entry.read(session, trial, whose)
    protocol = str((await queries.course(session, trial)).protocol or "")
    written = odm.write(trial.hex(), protocol, whose.hex(), entries, await session.tip_ms())
    write_new(out, written, SECRET_MODE)
    return Answer({"file": str(out), "entries": len(entries)}, f"{out}: {len(entries)} entries")
