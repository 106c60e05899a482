"""The `consilium trials` commands with which a site manages its participants and their data."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    FindNode,
    Made,
    Node,
    Report,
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
    require_owner,
    signed,
    variant,
    when,
)
from consilium.applications.trials import client
from consilium.applications.trials.cli import output, parsers
from consilium.applications.trials.cli.parsers import BookOption, PersonArgument, Reason, TrialArgument
from consilium.applications.trials.client import accounts, data_entry, data_import, queries
from consilium.applications.trials.contract.participants import PARTICIPANTS
from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.database.store import Person
from consilium.applications.trials.errors import NAME_TAKEN
from consilium.applications.trials.formats import odm, readers
from consilium.applications.trials.model import participant_key
from consilium.client import SECRET_MODE, Session, Wallet, require_linkable, write_new
from consilium.contracts.api import DAY_MS
from consilium.formats import OfficialNumber
from consilium.ledger.api import Refused

app = group()

Custodians = Annotated[
    list[str] | None,
    variant(
        options.Custodian,
        "The node of an institution that helps to compute the identifier's tag. Repeatable.",
        show_default="all, through --node",
    ),
]
By = Annotated[str, option("--by NAME", "The person who enters the data.")]


def _signer(
    signer_file: Annotated[
        Path | None, option("--signer FILE", "That person's own wallet, to sign the entry.")
    ] = None,
    signer_passphrase_file: Annotated[
        Path | None, option("--signer-passphrase-file FILE", "Like --passphrase-file, for --signer.")
    ] = None,
) -> Wallet | None:
    return None if signer_file is None else open_wallet(signer_file, signer_passphrase_file)


Signer = Annotated[Wallet | None, Made(_signer)]


def _number(
    number: Annotated[
        Path | None,
        option(
            "--number FILE",
            "A file with their national identifier, such as gb-nhs:943 476 5919. It does not leave this "
            "computer.",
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
    report: Report,
    trial: TrialArgument,
    name: Annotated[str, argument("NAME", "Your site's name for the participant.")],
    of_age: Annotated[
        int | None,
        option(
            "--of-age DATE",
            "For a child whose parent signs: the date from which they must consent in person. Stored only "
            "in the site's log.",
            parser=beginning,
        ),
    ] = None,
    lost: Annotated[bool, option("--lost", "Replace the code of a participant who has lost it.")] = False,
    patient: Annotated[
        bytes | None,
        variant(options.Patient, "Their account, so that their export and erasure reach this trial."),
    ] = None,
    form: parsers.FormOption = None,
    book_file: BookOption = None,
) -> Answer:
    """Record a participant's consent to the current form at the site.

    They receive a participant code with which they can sign a newer form, or leave, from anywhere. Tell them
    that `consilium trials replace-code` gives them a code that your site never sees.
    """
    if patient is not None:
        await require_linkable(session, patient)
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        progress, now_ms = (await queries.look(session, trial)).course, await session.tip_ms()
        form = queries.form_to_sign(progress, form, now_ms)
        if of_age is not None and of_age <= now_ms:
            raise Refused("cli.bad_value", "--of-age must be the future date on which they come of age")
        person = site_log.person(name)
        has_consented = (
            person is not None and await session.state(PARTICIPANTS, person.participant) is not None
        )
        if has_consented and not lost:
            raise NAME_TAKEN(name)
        if lost and not has_consented:
            raise UNKNOWN(f"{name!r} has not consented in {site_log.path}, and so has no code to replace")
        if not has_consented:
            require_owner(chosen, patient, "name the participant's account with --patient")
        key = participant_key.new()
        participant_id = person.participant if person is not None and has_consented else key.participant
        until_ms = now_ms + DAY_MS
        signed_consent = key.consent(
            session.chain_id, trial, session.identity, form, until_ms=until_ms, participant=participant_id
        )
        if not has_consented:
            await site_log.save_person(
                Person(participant=participant_id, name=name, of_age_ms=of_age, patient=patient)
            )
        elif patient is not None:
            await accounts.link(session, site_log, participant_id, patient)
        transaction = await client.consent(session, signed_consent)
    await _declare_retention(session, report)
    json_output = {
        "participant": participant_id.hex(),
        "form": form,
        "code": key.code,
        **committed(transaction),
    }
    message = (
        f"{name} has consented to form {form}, with the id {participant_id.hex()}. Their private participant code: "
        f"{key.code}"
    )
    if replacement := await queries.waiting_replacement(session, participant_id):
        json_output["valid_from_ms"] = replacement.ready_ms
        message = (
            f"{name} has signed form {form}. {output.waiting_code(replacement)} The new code: {key.code}"
        )
    return Answer(json_output, message)


async def _declare_retention(session: Session, report: Report) -> None:
    if await accounts.declare_retention(session):
        report.note(
            f"Erasure certificates now state that your site keeps trial data for {accounts.RETENTION_YEARS} years. "
            "Change this with `consilium erasure retain trials`."
        )


@app.command("link", epilog=example("consilium trials link 9f3e… P01 --patient 5b0c… --node demo/node-1"))
@signed(by=anybody)
async def link(
    session: Session,
    chosen: Node,
    report: Report,
    trial: TrialArgument,
    who: PersonArgument,
    patient: options.Patient,
    book_file: BookOption = None,
) -> Answer:
    """Link a participant to their account, so that their export, accounting and erasure reach this trial.

    The link stays in the site's database. If they have already enrolled with a national identifier, also register it
    with `consilium patients register`, so that their erasure destroys the enrolment's link to it.
    """
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        participant_id = parsers.participant_id(site_log, who)
        await accounts.link(session, site_log, participant_id, patient)
    await _declare_retention(session, report)  # The consent may predate retention rules.
    return Answer(
        {"participant": participant_id.hex(), "patient": patient.hex()}, f"{who} is linked to {patient.hex()}"
    )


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
    partial: Annotated[
        bool,
        option("--partial", "Continue if another site does not respond. Its participants are not checked."),
    ] = False,
    patient: Annotated[
        bytes | None,
        variant(
            options.Patient,
            "With a national identifier: the person's account, whose erasure then destroys the link to it.",
            show_default="the account from `consent` or `link`",
        ),
    ] = None,
    book_file: BookOption = None,
) -> Answer:
    """Enrol a participant who has consented.

    The sites are asked for the tag of the national identifier, which detects a duplicate enrolment in this or an
    excluding trial. No match means only *not known to be enrolled*.

    If a site starts or stops running a validator, this check no longer covers its earlier participants.
    """
    if patient is not None and number is None:
        raise Refused("cli.bad_value", "--patient needs a national identifier")
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        participant_id = parsers.participant_id(site_log, who)
        data_entry.require_own_consent(site_log, participant_id, await session.tip_ms())
        patient = await accounts.account_for_enrolment(session, site_log, participant_id, patient)
    async with parsers.tagging(
        session, number, [find(node_name) for node_name in custodian or ()], partial=partial, patient=patient
    ) as tagger:
        transaction = await client.enrol(session, participant_id, tagger)
    json_output = {"participant": participant_id.hex(), **committed(transaction)}
    return Answer(
        json_output,
        f"{who} is enrolled"
        + ("" if number else "; without a national identifier, a duplicate enrolment cannot be detected"),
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
    stratum: Annotated[
        int, option("--stratum N", "The stratum's number in the protocol's annex.", min=0)
    ] = 0,
    book_file: BookOption = None,
) -> Answer:
    """Give a participant the next position in the allocation list.

    The unblinded statistician then sends the arm to the pharmacy.
    """
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        participant_id = parsers.participant_id(site_log, who)
        data_entry.require_own_consent(site_log, participant_id, await session.tip_ms())
    transaction = await client.randomise(session, participant_id, stratum)
    ledger_participant = await queries.participant(session, participant_id)
    json_output = {
        "participant": participant_id.hex(),
        "stratum": stratum,
        "place": ledger_participant.place,
        **committed(transaction),
    }
    return Answer(json_output, f"{who} has place {ledger_participant.place} of stratum {stratum}")


@app.command("people", epilog=example("consilium trials people 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def people(
    session: Session, chosen: Node, trial: TrialArgument, book_file: BookOption = None
) -> Answer:
    """List your site's participants with their ids and any deadline to sign a newer consent form."""
    progress = (await queries.look(session, trial)).course
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        names = {participant_id: person.name for participant_id, person in site_log.people.items()}
        accounts = site_log.accounts_of(names)
    await parsers.log_read(session, chosen, accounts)
    ledger_participants = await queries.find_participants(session, list(names), is_for_site=True)
    rows = [
        (participant_id, names[participant_id], participant)
        for participant_id, participant in zip(names, ledger_participants, strict=True)
        if participant is not None
    ]
    return output.people(rows, progress)


@app.command("discharge", epilog=example("consilium trials discharge 9f3e… P01 --node demo/node-1"))
@signed(by=anybody)
async def discharge(
    session: Session, chosen: Node, trial: TrialArgument, who: PersonArgument, book_file: BookOption = None
) -> Answer:
    """Withdraw a participant on the site's initiative. Data that is already recorded is kept."""
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        participant_id = parsers.participant_id(site_log, who)
    transaction = await client.discharge(session, participant_id)
    return Answer(
        {"participant": participant_id.hex(), **committed(transaction)}, f"{who} is withdrawn from the trial"
    )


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
    what: Annotated[str, argument("WHAT", "The name of the data item.")],
    value: Annotated[str, argument("VALUE", "Its value.")],
    by: By,
    signer: Signer = None,
    book_file: BookOption = None,
) -> Answer:
    """Write a value to the site's log. Use `record` to submit new entries to the ledger."""
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        entry = await data_entry.enter(
            session, site_log, parsers.participant_id(site_log, who), what, value, by=by, signer=signer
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
    number: Annotated[int, argument("ENTRY", "The entry's number.", min=1)],
    value: Annotated[str, argument("VALUE", "The correct value.")],
    by: By,
    reason: Reason = "",
    signer: Signer = None,
    book_file: BookOption = None,
) -> Answer:
    """Correct an entry. The earlier value stays readable, with who corrected it, when and why."""
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        entry = await data_entry.correct(
            session, site_log, number, value, by=by, reason=reason, signer=signer
        )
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
    """Record that a participant who has come of age has now consented in person.

    It is stored only in the site's log, so that no ledger date reveals a birthday. Their new code becomes valid on
    the ledger after `hand-over`.
    """
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        new_key = await data_entry.grown(
            session, site_log, parsers.participant_id(site_log, who), by=by, form=form
        )
    return Answer(
        {"code": new_key.code}, f"{who} has consented in person. Their own participant code: {new_key.code}"
    )


@app.command("hand-over", epilog=example("consilium trials hand-over 9f3e… P02 P07 --node demo/node-1"))
@signed(by=anybody)
async def hand_over(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    who: Annotated[list[str], argument("WHO...", "The participants who have come of age.")],
    book_file: BookOption = None,
) -> Answer:
    """Replace parents' codes with those of the participants who have come of age.

    Do this for all of them together on the first day of a quarter.

    The ledger shows when a code is replaced, so another day could reveal a participant's birthday.
    """
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        for name in who:
            participant_id = parsers.participant_id(site_log, name)
            await client.consent(session, data_entry.own_consent(site_log, participant_id))
    if replacement := await queries.waiting_replacement(session, participant_id):
        return Answer(
            {"handed_over": len(who), "valid_from_ms": replacement.ready_ms},
            f"{len(who)} participants can use their own codes from {when(replacement.ready_ms)}",
        )
    return Answer({"handed_over": len(who)}, f"{len(who)} participants now use their own codes")


@app.command("record", epilog=example("consilium trials record 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def record(
    session: Session, chosen: Node, trial: TrialArgument, book_file: BookOption = None
) -> Answer:
    """Submit the new entries in the site's log, encrypted for the sponsor and monitors.

    Run it once a day. No entry is submitted twice.
    """
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        transactions = await client.record(session, trial, site_log)
        count = len(site_log.entries)
    return Answer({"entries": count, "batches": len(transactions)}, f"all {count} entries are submitted")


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
    """Import CDISC ODM or CSV data into the site's log. Importing the same file again changes nothing.

    A changed value is a correction and needs a reason. Subjects are matched by your site's names for its
    participants.

    A CSV file has a `participant` column, one column per value, and optionally `visit`, `by` and `reason`.
    REDCap's CSV and ODM exports are read as they are.

    Each REDCap value is named after its event and field, such as `week_4_arm_1/pain`, with `[2]` added for a
    repetition. Uploaded files and signatures are reported but not stored. In an ODM file, state the unit on each
    value, because a unit in the item's definition is ignored.
    """
    items = await asyncio.to_thread(readers.read, file)
    async with parsers.site_log_of(session, chosen, trial, book_file) as site_log:
        import_results = await data_import.take(session, site_log, items)
    return output.format_import(import_results)


@app.command("export", epilog=example("consilium trials export 9f3e… --out data.xml --node demo/node-1"))
@signed(by=anybody)
async def export(
    session: Session,
    chosen: Node,
    trial: TrialArgument,
    out: options.OutFile,
    site: Annotated[
        bytes | None,
        option("--site WHO", "The site whose data to export, if not your own.", parser=identity_id),
    ] = None,
) -> Answer:
    """Export a site's submitted data and full audit trail as CDISC ODM, verified against the ledger."""
    site_id = site or session.identity
    entries = await data_entry.read(session, trial, site_id)
    await parsers.log_data_read(session, chosen, trial, site_id, {entry.participant for entry in entries})
    protocol_version = str((await queries.course(session, trial)).protocol or "")
    odm_xml = odm.write(trial.hex(), protocol_version, site_id.hex(), entries, await session.tip_ms())
    write_new(out, odm_xml, SECRET_MODE)
    return Answer({"file": str(out), "entries": len(entries)}, f"{out}: {len(entries)} entries")
