"""`consilium prescription`: what doctors, pharmacies and patients do with slips, in a few words each."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    Made,
    Node,
    Report,
    argument,
    committed,
    example,
    group,
    identity_id,
    open_wallet,
    option,
    options,
    signed,
    variant,
    when,
)
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.cli import printout
from consilium.applications.prescription.client import Found
from consilium.applications.prescription.formats import display, fhir, orders, typed_orders
from consilium.applications.prescription.model import permits
from consilium.applications.prescription.model.permits import PERMIT_BYTES_MAX, Permit
from consilium.applications.prescription.model.slip import View, require_whole
from consilium.applications.prescription.operations.submission import Keep
from consilium.applications.prescription.workflows import dispensing, fhir_export, medication_list
from consilium.applications.prescription.workflows.dispensing_point import (
    SlipOption,
    Slips,
    asked_slip,
    counter,
    desk,
    naming_who,
    onlooker,
)
from consilium.client import SECRET_MODE, Session, Wallet, free_path, read_given, write_new
from consilium.ledger.api import Refused

app = group()

Asked = Annotated[str, Made(asked_slip)]
AmountOption = Annotated[
    typed_orders.Amount | None,
    option(
        "--amount AMOUNT",
        "How much: 20, 20 capsules, 2.5 ml.",
        parser=typed_orders.amount,
        show_default="all that can be given now",
    ),
]
PharmacyArgument = Annotated[bytes, argument("PHARMACY", "Which pharmacy.", parser=identity_id)]


# --- the doctor's side ----------------------------------------------------------------------------------------------


def _doctor(
    doctor_wallet: Annotated[Path, option("--doctor FILE", "The doctor's wallet, which signs.")],
    doctor_passphrase_file: Annotated[
        Path | None, option("--doctor-passphrase-file FILE", "As --passphrase-file.")
    ] = None,
) -> Wallet:
    return open_wallet(doctor_wallet, doctor_passphrase_file)


def _prescribed(
    prescription_file: Annotated[
        Path | None,
        argument(
            "[FILE]",
            "The prescription as your system writes it: FHIR R4, JSON or XML. Each medicine gets a slip.",
            show_default="what the options say",
        ),
    ] = None,
    medicine: Annotated[str | None, option("--medicine TEXT", "Its name and strength.")] = None,
    amount: Annotated[
        typed_orders.Amount | None,
        option(
            "--amount AMOUNT",
            "How much is given at one time: 20 capsules, 150 ml.",
            parser=typed_orders.amount,
        ),
    ] = None,
    refills: Annotated[
        int, option("--refills", "How often so much again.", min=0, max=99, show_default="none")
    ] = 0,
    every: Annotated[
        int, option("--every DAYS", "Days between refills.", min=0, max=366, show_default="no wait")
    ] = 0,
    patient: Annotated[str | None, option("--for NAME", "The patient, as on an identity card.")] = None,
    code: Annotated[
        str | None,
        option("--code SYSTEM|CODE", "The medicine's code, such as http://www.whocc.no/atc|J01CA04."),
    ] = None,
    directions: Annotated[str | None, option("--directions TEXT", "How it is taken.")] = None,
    exactly: Annotated[
        bool, option("--exactly", "No pharmacy gives another maker's product instead.")
    ] = False,
) -> typed_orders.Order | Path:
    """A document's file, or what the options say. Raises Refused `cli.bad_value`."""
    if prescription_file is not None:
        if medicine or amount or patient:
            raise Refused(
                "cli.bad_value", f"{prescription_file} says itself what is prescribed, and for whom"
            )
        return prescription_file
    if medicine is None or amount is None or patient is None:
        raise Refused("cli.bad_value", "give a file, or at least --medicine, --amount and --for")
    return typed_orders.Order(medicine, code, amount, refills, every, patient, directions, not exactly)


async def _issue(
    session: Session, doctor: Wallet, one: orders.Ordered, before: View | None, keep: Keep
) -> Found:
    return await client.issue(session, doctor, one.prescription, one.limits, replaces=before, keep=keep)


UntilOption = Annotated[
    int | None,
    variant(
        options.Until,
        "The last day on which it is given: 30d, or a date.",
        show_default="as the country's rules say",
    ),
]


@app.command(
    "issue",
    epilog=example(
        "consilium prescription issue --node demo/node-0 --doctor lee.wallet --for 'Ada Example' "
        "--medicine 'Amoxicillin 500 mg' --amount '20 capsules'",
        "consilium prescription issue prescription.json --node demo/node-0 --doctor lee.wallet --print slip.html",
    ),
)
@signed(by=desk)
async def issue(
    session: Session,
    chosen: Node,
    report: Report,
    doctor: Annotated[Wallet, Made(_doctor)],
    prescribed: Annotated[typed_orders.Order | Path, Made(_prescribed)],
    until: UntilOption = None,
    replaces: Annotated[
        str | None, option("--replaces SLIP", "The slip whose place it takes: that one ends.")
    ] = None,
    country: Annotated[
        str | None,
        option(
            "--country CODE",
            "Whose rules: DE, GB, US.",
            show_default="as the file shows, else what holds everywhere",
        ),
    ] = None,
    print_to: Annotated[
        Path | None,
        option("--print FILE", "Write a slip to print, as a page for browsers.", parser=free_path),
    ] = None,
    *,
    slips: Slips = None,
) -> Answer:
    """Prescribe: seal it, and make the slip that any pharmacy fills once. The patient gets the slip.

    Whoever has the slip can fetch the medicine. What is prescribed, and for whom, no node learns.
    """
    here = counter(session, chosen, report, slips)
    before = None if replaces is None else here.folder.find(replaces)
    skipped: list[fhir.Order] = []
    with naming_who(report):
        wanted = await orders.ordered(session, prescribed, doctor.label, until, country, skipped.append)
    if before is not None and len(wanted) > 1:
        raise Refused(
            "cli.bad_value", f"{len(wanted)} medicines cannot take the place of one: issue them one by one"
        )
    if wanted[0].source:
        report.note(f"Rules: {wanted[0].source}")
    issued: list[printout.Issued] = []
    for one in wanted:
        with naming_who(report, printout.answer(issued, skipped)):
            found = await here.issue(partial(_issue, session, doctor, one, before))
        seen = await here.seen(found)
        directions = display.directions_of(one.prescription)
        issued.append(printout.Issued(found.slip, seen, here.folder.keep(found.slip, seen), directions))
    if print_to is not None:
        printout.write(print_to, issued, doctor.label)
    return printout.answer(issued, skipped)


@app.command("hold", epilog=example("consilium prescription hold --node demo/node-0 --slip K7QM"))
@signed(by=desk)
async def hold(session: Session, chosen: Node, report: Report, slip: Asked, *, slips: Slips = None) -> Answer:
    """Stop a prescription for the moment, as the institution that issued it: nothing is given until it resumes."""
    here = counter(session, chosen, report, slips)
    return await here.act(slip, lambda found, keep: client.hold(session, found))


@app.command("resume", epilog=example("consilium prescription resume --node demo/node-0 --slip K7QM"))
@signed(by=desk)
async def resume(
    session: Session, chosen: Node, report: Report, slip: Asked, *, slips: Slips = None
) -> Answer:
    """Let a prescription go on that was stopped, as the institution that issued it."""
    here = counter(session, chosen, report, slips)
    return await here.act(slip, lambda found, keep: client.resume(session, found))


@app.command(
    "cancel",
    epilog=example(
        "consilium prescription cancel --node demo/node-0 --slip K7QM",
        "consilium prescription cancel --node demo/node-1 --slip K7QM-… --for-patient",
    ),
)
@signed(by=desk)
async def cancel(
    session: Session,
    chosen: Node,
    report: Report,
    slip: Asked,
    for_patient: Annotated[
        bool, option("--for-patient", "The patient wants it, and shows the slip: any institution does it.")
    ] = False,
    *,
    slips: Slips = None,
) -> Answer:
    """End a prescription: as the institution that issued it, as the pharmacy that is at work on it, or for the patient.

    What was given stands.
    """
    here = counter(session, chosen, report, slips)
    return await here.act(slip, lambda found, keep: client.cancel(session, found, as_patient=for_patient))


# --- pharmacies -----------------------------------------------------------------------------------------------------


def _given(
    amount: AmountOption = None,
    dispense_file: Annotated[
        Path | None,
        option(
            "--dispense FILE",
            "What is given, as your system writes it: FHIR MedicationDispense, JSON or XML.",
        ),
    ] = None,
) -> dispensing.Given:
    return dispensing.Given(amount, dispense_file)


GivenOptions = Annotated[dispensing.Given, Made(_given)]


def _claimable(
    permit_file: Annotated[
        Path | None,
        option("--permit FILE", "In place of the slip: what its holder signed for this pharmacy (`allow`)."),
    ] = None,
    slip: SlipOption = None,
) -> str | Permit:
    return (
        asked_slip(slip) if permit_file is None else permits.read(read_given(permit_file, PERMIT_BYTES_MAX))
    )


@app.command(
    "claim",
    epilog=example(
        "consilium prescription claim --node demo/node-1 --slip K7QM-…",
        "consilium prescription claim --node demo/node-1 --permit linden.permit",
    ),
)
@signed(by=desk)
async def claim(
    session: Session,
    chosen: Node,
    report: Report,
    slip: Annotated[str | Permit, Made(_claimable)],
    *,
    slips: Slips = None,
) -> Answer:
    """Take a prescription on, as a pharmacy, and read it: no other can fill it until this one lets go."""
    here = counter(session, chosen, report, slips)
    if isinstance(slip, Permit):
        done = await here.act(slip.view.code, lambda found, keep: client.claim(session, slip, keep=keep))
        return Answer(done.value, f"{done.shown}\nHere it is called {done.value['slip']}.")
    return await here.act(slip, lambda found, keep: client.claim(session, found, keep=keep))


@app.command(
    "fill",
    epilog=example(
        "consilium prescription fill --node demo/node-1 --slip K7QM-…",
        "consilium prescription fill --node demo/node-1 --slip K7QM --amount '20 capsules'",
        "consilium prescription fill --node demo/node-1 --slip K7QM --pack '(01)09521001123457(21)1001'",
    ),
)
@signed(by=desk)
async def fill(
    session: Session,
    chosen: Node,
    report: Report,
    slip: Asked,
    given: GivenOptions,
    packs: Annotated[
        list[str] | None,
        option(
            "--pack CODE",
            "The pack that is handed out, as scanned; may be given again. It is sold with it, or nothing happens.",
        ),
    ] = None,
    *,
    slips: Slips = None,
) -> Answer:
    """Give a medicine, as a pharmacy: all that can be given now, or an amount.

    A slip that nobody has is claimed in the same moment. Where the line breaks off, type it again: it is given once.
    """
    here = counter(session, chosen, report, slips)
    if packs:
        return await here.give(slip, lambda found, keep: given.from_packs(here, chosen, packs, found, keep))
    return await here.give(slip, lambda found, keep: given.by(client.fill, here, found, keep))


@app.command(
    "report", epilog=example("consilium prescription report --node demo/node-1 --slip K7QM --amount 20")
)
@signed(by=desk)
async def report_(
    session: Session,
    chosen: Node,
    report: Report,
    slip: Asked,
    given: GivenOptions,
    *,
    slips: Slips = None,
) -> Answer:
    """Say what is being given, before it is filled: patient and doctor see it."""
    here = counter(session, chosen, report, slips)
    return await here.act(slip, lambda found, keep: given.by(client.report, here, found, keep))


@app.command("release", epilog=example("consilium prescription release --node demo/node-1 --slip K7QM"))
@signed(by=desk)
async def release(
    session: Session, chosen: Node, report: Report, slip: Asked, *, slips: Slips = None
) -> Answer:
    """Let go of a prescription, as the pharmacy that holds it: another can give the rest.

    One that did nothing for thirty days is made to let go by the institution that issued it, or with the slip.
    """
    here = counter(session, chosen, report, slips)
    return await here.act(slip, lambda found, keep: client.release(session, found))


@app.command(
    "transfer",
    epilog=example("consilium prescription transfer 'Harbour Pharmacy' --node demo/node-1 --slip K7QM"),
)
@signed(by=desk)
async def transfer(
    session: Session,
    chosen: Node,
    report: Report,
    to: PharmacyArgument,
    slip: Asked,
    *,
    slips: Slips = None,
) -> Answer:
    """Hand a prescription over to another pharmacy, as the one that holds it. Send that one the code that is shown."""
    here = counter(session, chosen, report, slips)
    answer = await here.act(slip, lambda found, keep: client.transfer(session, found, to))
    code = here.folder.find(slip).view.code
    return Answer({**answer.value, "code": code}, f"{answer.shown}\nThe code for {to.hex()}: {code}")


@app.command("reverse", epilog=example("consilium prescription reverse --node demo/node-1 --slip K7QM"))
@signed(by=desk)
async def reverse(
    session: Session,
    chosen: Node,
    report: Report,
    slip: Asked,
    *,
    slips: Slips = None,
) -> Answer:
    """Take back what this pharmacy gave last: nobody picked it up."""
    here = counter(session, chosen, report, slips)
    return await here.act(slip, lambda found, keep: client.reverse(session, found, keep=keep))


@app.command(
    "supply", epilog=example("consilium prescription supply --node demo/node-1 --slip K7QM-… --amount 10")
)
@signed(by=desk)
async def supply(
    session: Session,
    chosen: Node,
    report: Report,
    slip: Asked,
    given: GivenOptions,
    at: Annotated[
        int | None,
        option(
            "--at TIME",
            "When it was given: 2026-12-24T09:30+01:00.",
            parser=dispensing.past,
            show_default="now",
        ),
    ] = None,
    *,
    slips: Slips = None,
) -> Answer:
    """Hand in what a pharmacy gave in an emergency, while it reached no network. It always stands.

    What was more than was left is counted, and shows.
    """
    here = counter(session, chosen, report, slips)
    return await here.give(slip, lambda found, keep: given.by(client.supply, here, found, keep, at_ms=at))


# --- whoever has a slip ---------------------------------------------------------------------------------------------


@app.command(
    "show",
    epilog=example(
        "consilium prescription show --node demo/node-1 --slip K7QM-…",
        "consilium prescription show --node demo/node-1 --slip photo.txt --keep",
    ),
)
@signed(by=onlooker)
async def show(
    session: Session,
    chosen: Node,
    report: Report,
    slip: Asked,
    keep: Annotated[bool, option("--keep", "Keep the slip, for the list of medicines.")] = False,
    fhir: Annotated[
        Path | None,
        option(
            "--fhir FILE",
            "Write it for another system: request, dispenses and task, as FHIR R4; XML where the name ends so.",
            parser=free_path,
        ),
    ] = None,
    *,
    slips: Slips = None,
) -> Answer:
    """Show what a slip says, what was given, and who is at work on it."""
    here = counter(session, chosen, report, slips)
    found, answer = await here.show(slip, whole=keep)
    if fhir is not None:
        written = fhir_export.write_all(found, await session.tip_ms())
        write_new(fhir, fhir_export.as_xml(written) if fhir.suffix == ".xml" else written, SECRET_MODE)
    return answer


@app.command(
    "list",
    epilog=example(
        "consilium prescription list --node demo/node-0",
        "consilium prescription list --node demo/node-0 --slips ada --chart chart --interactions table.csv",
    ),
)
@signed(by=onlooker)
async def list_(
    session: Session,
    chosen: Node,
    report: Report,
    doctor: Annotated[
        bytes | None,
        option(
            "--doctor ID", "Only what this doctor prescribed.", parser=identity_id, show_default="everybody's"
        ),
    ] = None,
    chart: Annotated[
        Path | None, option("--chart DIR|FILE", "Medicines of an exported chart too (`records read --out`).")
    ] = None,
    interactions_file: Annotated[
        Path | None, option("--interactions CSV", "Say which of them do not go together, by this table.")
    ] = None,
    *,
    slips: Slips = None,
) -> Answer:
    """List the medicines of all slips that are kept, and what became of each.

    For a patient it is the list of medicines, for a practice what it prescribed, for a pharmacy what it has at hand.
    """
    here = counter(session, chosen, report, slips)
    found = await medication_list.of_slips(here, doctor)
    if chart is not None:
        found = medication_list.with_chart(found, chart)
    checked = None if interactions_file is None else medication_list.checked(found, interactions_file)
    return medication_list.answer(found, checked)


@app.command(
    "allow",
    epilog=example(
        "consilium prescription allow 'Linden Pharmacy' --node demo/node-0 --slip K7QM --until 1d --out linden.permit"
    ),
)
@signed(by=onlooker)
async def allow(
    session: Session,
    chosen: Node,
    report: Report,
    pharmacy: PharmacyArgument,
    slip: Asked,
    until: options.Until,
    out: options.OutFile,
    *,
    slips: Slips = None,
) -> Answer:
    """Let one pharmacy claim a prescription, as whoever has the slip: send it the file. It cannot pass it on."""
    here = counter(session, chosen, report, slips)
    with naming_who(report):
        permit = await client.allow(session, require_whole(here.folder.find(slip)), pharmacy, until)
    write_new(out, permits.write(permit), SECRET_MODE)
    told = f"{out}: send it to {pharmacy.hex()}, which can claim the prescription until {when(until)}"
    return Answer({"file": str(out), "pharmacy": pharmacy.hex(), "until_ms": until}, told)


# --- who may, and what is over --------------------------------------------------------------------------------------


@app.command(
    "accredit",
    epilog=example(
        "consilium prescription accredit 'Linden Pharmacy' --to dispense --until 1y --node demo/node-3",
        "consilium prescription accredit 9f3e… --to prescribe --until 1y --node demo/node-3",
    ),
)
@signed(by=desk)
async def accredit(
    session: Session,
    subject: Annotated[bytes, argument("WHO", "An institution, or one of its staff.", parser=identity_id)],
    task: Annotated[contract.Task, option("--to", "What they may do from now on.")],
    until: options.Until,
) -> Answer:
    """Say that somebody may prescribe or dispense, as an institution with the role issuer; said again, with a new end.

    An end in the past takes it back. A doctor's institution needs it as much as the doctor.
    """
    done = await client.accredit(session, subject, task, until)
    return Answer(
        {"subject": subject.hex(), "task": task, "until_ms": until, **committed(done)},
        f"{subject.hex()} may {task} until {when(until)}",
    )


@app.command("clear", epilog=example("consilium prescription clear --node demo/node-0"))
@signed(by=desk)
async def clear(session: Session, chosen: Node, report: Report, *, slips: Slips = None) -> Answer:
    """Remove slips from the ledger that are kept here, and ended thirty days ago.

    What became of them still stands in this folder.
    """
    here = counter(session, chosen, report, slips)
    return await medication_list.clear(here)
