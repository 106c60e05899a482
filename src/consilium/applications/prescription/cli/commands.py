"""The `consilium prescription` commands for prescribers, pharmacies and patients."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    Made,
    Node,
    Report,
    StoreLocation,
    argument,
    committed,
    duration_option,
    example,
    group,
    identity_id,
    open_wallet,
    option,
    options,
    require_owner,
    signed,
    terminology_of,
    variant,
    when,
)
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.cli import patient_commands, printout
from consilium.applications.prescription.client.submission import Keep
from consilium.applications.prescription.formats import display, fhir, orders, typed_orders
from consilium.applications.prescription.formats.slip_files import FOLDER
from consilium.applications.prescription.model import permits
from consilium.applications.prescription.model.document import account_of
from consilium.applications.prescription.model.permits import PERMIT_BYTES_MAX, Permit
from consilium.applications.prescription.model.slip import require_whole
from consilium.applications.prescription.workflows import (
    alerts,
    dispensing,
    fhir_export,
    issuing,
    medication_list,
    stop_checks,
)
from consilium.applications.prescription.workflows.dispensing_point import (
    SlipOption,
    Slips,
    desk,
    dispensing_point_for,
    onlooker,
    prompt_for_slip,
    with_error_origin,
)
from consilium.applications.prescription.workflows.strict_checks import require_prescribable
from consilium.client import SECRET_MODE, Session, Wallet, free_path, read_given, require_linkable, write_new
from consilium.formats import INCOMPLETE_NOTICE
from consilium.ledger.api import Refused

app = group()

SlipArgument = Annotated[str, Made(prompt_for_slip)]
AmountOption = Annotated[
    typed_orders.Amount | None,
    option(
        "--amount AMOUNT",
        "The quantity, such as 20, 20 capsules or 2.5 ml.",
        parser=typed_orders.amount,
        show_default="all that can be dispensed now",
    ),
]
PharmacyArgument = Annotated[bytes, argument("PHARMACY", "The pharmacy's name or id.", parser=identity_id)]


# --- prescribers ------------------------------------------------------------------------------------------------------


def _doctor(
    doctor_wallet: Annotated[
        Path, option("--doctor FILE", "The wallet of the prescribing doctor, which signs the prescription.")
    ],
    doctor_passphrase_file: Annotated[
        Path | None,
        option("--doctor-passphrase-file FILE", "Like --passphrase-file, for the doctor's wallet."),
    ] = None,
) -> Wallet:
    return open_wallet(doctor_wallet, doctor_passphrase_file)


def _order_or_file(
    prescription_file: Annotated[
        Path | None,
        argument(
            "[FILE]",
            "A FHIR R4 file (JSON or XML) with MedicationRequests, or an NCPDP SCRIPT NewRx. Each medicine "
            "gets its own slip.",
            show_default="built from the options",
        ),
    ] = None,
    medicine: Annotated[str | None, option("--medicine TEXT", "The medicine's name and strength.")] = None,
    amount: Annotated[
        typed_orders.Amount | None,
        option(
            "--amount AMOUNT",
            "The quantity for each fill, such as 20 capsules or 150 ml.",
            parser=typed_orders.amount,
        ),
    ] = None,
    refills: Annotated[
        int, option("--refills", "The number of refills.", min=0, max=99, show_default="none")
    ] = 0,
    every: Annotated[
        int,
        duration_option(
            "--every",
            "The minimum time between fills.",
            "days",
            min=0,
            max=366,
            show_default="no wait",
        ),
    ] = 0,
    patient: Annotated[
        str | None, option("--for NAME", "The patient's name, as on their identity document.")
    ] = None,
    account: Annotated[
        bytes | None,
        variant(
            options.Patient,
            "The patient's account, for checking their chart. Their export and erasure then cover the prescription.",
        ),
    ] = None,
    code: Annotated[
        str | None,
        option("--code SYSTEM|CODE", "The medicine's code, such as http://www.whocc.no/atc|J01CA04."),
    ] = None,
    directions: Annotated[str | None, option("--directions TEXT", "The dosage instructions.")] = None,
    exactly: Annotated[
        bool, option("--exactly", "Dispense as written: do not allow generic substitution.")
    ] = False,
) -> typed_orders.Order | Path:
    """Return the prescription file, or an order built from the options. Raises Refused `cli.bad_value`."""
    if prescription_file is not None:
        if medicine or amount or patient or account:
            raise Refused(
                "cli.bad_value",
                f"{prescription_file} already gives the medicine, quantity and patient: omit those options",
            )
        return prescription_file
    if medicine is None or amount is None or patient is None:
        raise Refused("cli.bad_value", "give a file, or at least --medicine, --amount and --for")
    return typed_orders.Order(
        medicine, code, amount, refills, every, patient, directions, not exactly, account
    )


UntilOption = Annotated[
    int | None,
    variant(
        options.Until,
        "The last day on which it can be dispensed: a date, or a duration such as 30d.",
        show_default="set by the country's rules",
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
    prescribed: Annotated[typed_orders.Order | Path, Made(_order_or_file)],
    until: UntilOption = None,
    replaces: Annotated[
        str | None, option("--replaces SLIP", "The slip of the prescription that this one replaces and ends.")
    ] = None,
    country: Annotated[
        str | None,
        option(
            "--country CODE",
            "The country whose prescribing rules apply: DE, GB or US.",
            show_default="inferred from the file, or else general rules",
        ),
    ] = None,
    print_to: Annotated[
        Path | None,
        option("--print FILE", "Write the slips to a printable HTML page.", parser=free_path),
    ] = None,
    not_duplicate: Annotated[
        str | None,
        option("--not-duplicate REASON", "Issue a suspected duplicate. The pharmacist sees the reason."),
    ] = None,
    chart: Annotated[
        bytes | None,
        option(
            "--chart ID",
            "The patient's account, if the order names none. It has the effect of --patient.",
            parser=identity_id,
        ),
    ] = None,
    override: Annotated[
        str | None,
        option(
            "--override REASON",
            "Issue despite a critical alert. The pharmacist sees the reason.",
            parser=alerts.reason,
        ),
    ] = None,
    *,
    slips: Slips = None,
    file_in_chart: options.FileInChart = False,
) -> Answer:
    """Issue an encrypted prescription, with a slip that the patient can take to any pharmacy.

    Anyone who has the slip can collect the medicine. No node learns the medicine or the patient.

    If the order names the patient's account, the doctor first reads the chart, which the access log shows. A critical
    alert, such as an allergy, stops the command. This check is not a certified medical device.
    """
    dispensing_point = dispensing_point_for(session, chosen, report, slips, files_in_chart=file_in_chart)
    if isinstance(prescribed, typed_orders.Order) and prescribed.account is not None:
        await require_linkable(session, prescribed.account)
    replaced_status = None if replaces is None else await dispensing_point.slips.find(replaces)
    skipped_orders: list[fhir.Order] = []
    review = dispensing_point.slips.review(not_duplicate)
    tables = await terminology_of(chosen, session)
    with with_error_origin(report), issuing.errors_naming_file(prescribed):
        new_orders = await orders.parse_orders(
            session, prescribed, doctor.label, until, country, skipped_orders.append, tables
        )
    if replaced_status is not None and len(new_orders) > 1:
        raise Refused(
            "cli.bad_value",
            f"one prescription cannot be replaced by {len(new_orders)} medicines: issue them one by one",
        )
    if new_orders[0].source:
        report.note(f"Rules: {new_orders[0].source}")
    issued_slips: list[printout.IssuedSlip] = []
    with with_error_origin(report):
        new_orders = await issuing.new_orders(
            session, new_orders, replaced_status, review, skipped_orders.append
        )
    cards = await alerts.check(session, chosen, doctor, new_orders, chart, tables)
    for card in cards:
        report.note(card.text())
    with with_error_origin(report, printout.answer(issued_slips, skipped_orders, cards)):
        new_orders = alerts.with_override(new_orders, cards, override)
    new_orders = await issuing.with_accounts(dispensing_point, new_orders, chart, replaced_status)
    for order in new_orders:
        require_prescribable(chosen, tables, order.prescription)
    if not dispensing_point.slips.is_in_database:
        require_owner(chosen, None, "leave out --slips, because an erasure does not reach that folder")
    for order in new_orders:
        with with_error_origin(report, printout.answer(issued_slips, skipped_orders, cards)):
            status = await issuing.issue(dispensing_point, doctor, order, replaced_status, review)
        review = review.with_sibling(status.state.key)
        slip_name, summary = await dispensing_point.save(status)
        directions = display.directions_of(order.prescription)
        issued_slips.append(printout.IssuedSlip(status.slip, summary, slip_name, directions))
        with with_error_origin(report, printout.answer(issued_slips, skipped_orders, cards)):
            if file_in_chart:
                await issuing.file_order(dispensing_point, status)
            if replaced_status is not None:
                await issuing.update_order(dispensing_point, replaced_status)
    if print_to is not None:
        printout.write(print_to, issued_slips, doctor.label)
    return printout.answer(issued_slips, skipped_orders, cards)


@app.command("hold", epilog=example("consilium prescription hold --node demo/node-0 --slip K7QM"))
@signed(by=desk)
async def hold(
    session: Session, chosen: Node, report: Report, slip: SlipArgument, *, slips: Slips = None
) -> Answer:
    """Put a prescription that your institution issued on hold. It cannot be dispensed until you resume it."""
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    return await issuing.change_status(
        dispensing_point, slip, lambda status, keep: client.hold(session, status)
    )


@app.command("resume", epilog=example("consilium prescription resume --node demo/node-0 --slip K7QM"))
@signed(by=desk)
async def resume(
    session: Session, chosen: Node, report: Report, slip: SlipArgument, *, slips: Slips = None
) -> Answer:
    """Resume a prescription that your institution put on hold."""
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    return await issuing.change_status(
        dispensing_point, slip, lambda status, keep: client.resume(session, status)
    )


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
    slip: SlipArgument,
    for_patient: Annotated[
        bool,
        option(
            "--for-patient",
            "Cancel at the request of the patient, who presents the slip. Any institution can do this.",
        ),
    ] = False,
    *,
    slips: Slips = None,
) -> Answer:
    """Cancel a prescription, as its issuer, as the pharmacy that holds it, or for the patient.

    Quantities that were already dispensed stay on record.
    """
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    return await issuing.change_status(
        dispensing_point, slip, lambda status, keep: client.cancel(session, status, as_patient=for_patient)
    )


# --- pharmacies -----------------------------------------------------------------------------------------------------


def _dispense_input(
    amount: AmountOption = None,
    dispense_file: Annotated[
        Path | None,
        option(
            "--dispense FILE",
            "A FHIR MedicationDispense (JSON or XML) that describes what is dispensed.",
        ),
    ] = None,
) -> dispensing.DispenseInput:
    return dispensing.DispenseInput(amount, dispense_file)


DispenseOptions = Annotated[dispensing.DispenseInput, Made(_dispense_input)]


def _slip_or_permit(
    permit_file: Annotated[
        Path | None,
        option(
            "--permit FILE", "Use the patient's permit for this pharmacy (see `allow`) instead of the slip."
        ),
    ] = None,
    slip: SlipOption = None,
) -> str | Permit:
    return (
        prompt_for_slip(slip)
        if permit_file is None
        else permits.read(read_given(permit_file, PERMIT_BYTES_MAX))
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
    slip: Annotated[str | Permit, Made(_slip_or_permit)],
    *,
    slips: Slips = None,
) -> Answer:
    """Claim and read a prescription, as a pharmacy. No other pharmacy can dispense it until you release it."""
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    if isinstance(slip, Permit):
        claim_answer = await dispensing_point.act(
            slip.view.code, lambda status, keep: client.claim(session, slip, keep=keep)
        )
        return Answer(
            claim_answer.value, f"{claim_answer.shown}\nIts short name here is {claim_answer.value['slip']}."
        )
    return await dispensing_point.act(slip, lambda status, keep: client.claim(session, status, keep=keep))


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
    slip: SlipArgument,
    given: DispenseOptions,
    packs: Annotated[
        list[str] | None,
        option(
            "--pack CODE",
            "The scanned code of a dispensed pack, which is marked as sold in the same transaction. Can be "
            "repeated.",
        ),
    ] = None,
    *,
    issuer_confirmed: Annotated[
        bool,
        option(
            "--issuer-confirmed",
            "The issuer has confirmed to you that the prescription is older than its prescriber's suspension.",
        ),
    ] = False,
    slips: Slips = None,
    file_in_chart: options.FileInChart = False,
) -> Answer:
    """Dispense a prescription, as a pharmacy: a given quantity, or all that is available now.

    An unclaimed prescription is claimed in the same transaction. If the connection fails, repeat the command: it is
    recorded only once.
    """
    dispensing_point, given = (
        dispensing_point_for(session, chosen, report, slips, files_in_chart=file_in_chart),
        given._replace(tables=await terminology_of(chosen, session), issuer_confirmed=issuer_confirmed),
    )

    async def dispense(status: client.SlipStatus, keep: Keep) -> client.SlipStatus:
        await stop_checks.require_not_stopped_in_command(dispensing_point, chosen, status)
        if packs:
            return await given.from_packs(dispensing_point, chosen, packs, status, keep)
        return await given.record(client.fill, dispensing_point, status, keep)

    return await dispensing_point.dispense(slip, dispense)


@app.command(
    "report", epilog=example("consilium prescription report --node demo/node-1 --slip K7QM --amount 20")
)
@signed(by=desk)
async def report_(
    session: Session,
    chosen: Node,
    report: Report,
    slip: SlipArgument,
    given: DispenseOptions,
    *,
    slips: Slips = None,
) -> Answer:
    """Report what you are preparing to dispense, so that the patient and the prescriber can see it."""
    dispensing_point, given = (
        dispensing_point_for(session, chosen, report, slips),
        given._replace(tables=await terminology_of(chosen, session)),
    )
    return await dispensing_point.act(
        slip, lambda status, keep: given.record(client.report, dispensing_point, status, keep)
    )


@app.command("release", epilog=example("consilium prescription release --node demo/node-1 --slip K7QM"))
@signed(by=desk)
async def release(
    session: Session, chosen: Node, report: Report, slip: SlipArgument, *, slips: Slips = None
) -> Answer:
    """Release a prescription that your pharmacy holds, so that another can dispense the rest.

    If a pharmacy has been inactive for 30 days, the issuer or a holder of the slip can force the release.
    """
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    return await dispensing_point.act(slip, lambda status, keep: client.release(session, status))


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
    slip: SlipArgument,
    *,
    slips: Slips = None,
) -> Answer:
    """Transfer a prescription that you hold to another pharmacy. Send it the code that this command prints."""
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    answer = await dispensing_point.act(slip, lambda status, keep: client.transfer(session, status, to))
    code = (await dispensing_point.slips.find(slip)).view.code
    return Answer({**answer.value, "code": code}, f"{answer.shown}\nThe code for {to.hex()}: {code}")


@app.command("reverse", epilog=example("consilium prescription reverse --node demo/node-1 --slip K7QM"))
@signed(by=desk)
async def reverse(
    session: Session,
    chosen: Node,
    report: Report,
    slip: SlipArgument,
    *,
    slips: Slips = None,
) -> Answer:
    """Reverse your pharmacy's last dispensing because the medicine was not collected."""
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    return await dispensing_point.act(slip, lambda status, keep: client.reverse(session, status, keep=keep))


@app.command(
    "supply", epilog=example("consilium prescription supply --node demo/node-1 --slip K7QM-… --amount 10")
)
@signed(by=desk)
async def supply(
    session: Session,
    chosen: Node,
    report: Report,
    slip: SlipArgument,
    given: DispenseOptions,
    at: Annotated[
        int | None,
        option(
            "--at TIME",
            "When it was supplied, such as 2026-12-24T09:30+01:00.",
            parser=dispensing.parse_past_time,
            show_default="now",
        ),
    ] = None,
    *,
    slips: Slips = None,
    file_in_chart: options.FileInChart = False,
) -> Answer:
    """Record an emergency supply that your pharmacy made while it was offline.

    The supply is accepted even if it exceeds the remaining quantity. The excess is recorded and shown.
    """
    dispensing_point = dispensing_point_for(session, chosen, report, slips, files_in_chart=file_in_chart)
    given = given._replace(tables=await terminology_of(chosen, session))
    return await dispensing_point.dispense(
        slip, lambda status, keep: given.record(client.supply, dispensing_point, status, keep, at_ms=at)
    )


# --- holders of a slip ------------------------------------------------------------------------------------------------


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
    slip: SlipArgument,
    keep: Annotated[bool, option("--keep", "Save the slip for the medication list.")] = False,
    fhir: Annotated[
        Path | None,
        option(
            "--fhir FILE",
            "Export the request, dispenses and task as FHIR R4: XML if the name ends in .xml, otherwise "
            "JSON.",
            parser=free_path,
        ),
    ] = None,
    *,
    slips: Slips = None,
) -> Answer:
    """Show a prescription, what has been dispensed, and which pharmacy holds it."""
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    status, answer = await dispensing_point.show(slip, save_full_slip=keep)
    await StoreLocation.of(session, chosen, FOLDER, slips).log_read(
        session,
        "prescription",
        "TREAT",
        [] if status.text is None else [account_of(status.text.prescription.patient)],
    )
    if fhir is not None:
        fhir_json = fhir_export.write_all(status, await session.tip_ms())
        write_new(fhir, fhir_export.as_xml(fhir_json) if fhir.suffix == ".xml" else fhir_json, SECRET_MODE)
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
            "--doctor ID",
            "List only this doctor's prescriptions.",
            parser=identity_id,
            show_default="all doctors",
        ),
    ] = None,
    chart: Annotated[
        Path | None,
        option("--chart DIR|FILE", "Include the medications from an exported chart (`records read --out`)."),
    ] = None,
    interactions_file: Annotated[
        Path | None, option("--interactions CSV", "Check for drug interactions with this table.")
    ] = None,
    *,
    slips: Slips = None,
) -> Answer:
    """List the medicines on all saved slips with their status.

    A patient sees their medication list, a practice what it has prescribed, and a pharmacy the prescriptions it
    handles.
    """
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    medications = await medication_list.of_slips(dispensing_point, doctor)
    await StoreLocation.of(session, chosen, FOLDER, slips).log_read(
        session, "prescription", "TREAT", await medication_list.accounts_of(dispensing_point, doctor)
    )
    if chart is not None:
        medications = medication_list.with_chart(medications, chart)
        report.note(INCOMPLETE_NOTICE)
    interaction_check = (
        None
        if interactions_file is None
        else medication_list.check_interactions(
            medications, interactions_file, await terminology_of(chosen, session)
        )
    )
    return medication_list.answer(medications, interaction_check)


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
    slip: SlipArgument,
    until: options.Until,
    out: options.OutFile,
    *,
    slips: Slips = None,
) -> Answer:
    """Write a permit that lets one pharmacy claim your prescription. The pharmacy cannot pass it on."""
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    with with_error_origin(report):
        permit = await client.allow(
            session, require_whole(await dispensing_point.slips.find(slip)), pharmacy, until
        )
    write_new(out, permits.write(permit), SECRET_MODE)
    message = f"{out}: send it to {pharmacy.hex()}, which can claim the prescription until {when(until)}"
    return Answer({"file": str(out), "pharmacy": pharmacy.hex(), "until_ms": until}, message)


patient_commands.add_to(app)


# --- accreditation and clean-up ---------------------------------------------------------------------------------------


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
    subject: Annotated[
        bytes, argument("WHO", "An institution or a member of its staff.", parser=identity_id)
    ],
    task: Annotated[contract.Task, option("--to", "The activity to accredit them for.")],
    until: options.Until,
) -> Answer:
    """Accredit an institution or practitioner to prescribe or dispense, or change the end date. Requires the issuer
    role.

    An end date in the past revokes it. A doctor and their institution must both be accredited.
    """
    committed_transaction = await client.accredit(session, subject, task, until)
    return Answer(
        {"subject": subject.hex(), "task": task, "until_ms": until, **committed(committed_transaction)},
        f"{subject.hex()} may {task} until {when(until)}",
    )


@app.command("clear", epilog=example("consilium prescription clear --node demo/node-0"))
@signed(by=desk)
async def clear(session: Session, chosen: Node, report: Report, *, slips: Slips = None) -> Answer:
    """Remove the saved prescriptions from the ledger if they expired at least 30 days ago.

    Their final status stays in the local folder.
    """
    dispensing_point = dispensing_point_for(session, chosen, report, slips)
    return await medication_list.clear(dispensing_point)
