"""`consilium erasure`: order erasures, place legal holds, and create and verify erasure certificates."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Final

import typer

from consilium.appkit import plugins
from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import duration, identifier, when
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, ExitStatus, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, Signer, anybody, institution, signed, unsigned
from consilium.cli.consent.linked_denials import LinkedAccount
from consilium.cli.context.nodes import target
from consilium.cli.patients import linked_erasure
from consilium.cli.patients.erasure_output import (
    certified_value,
    describe_certificate,
    describe_erasure_verdict,
    describe_remaining,
    describe_status,
    describe_summaries,
    describe_unlinked,
    erasure_value,
    remaining_value,
    unlinked_data,
    verdict_value,
)
from consilium.cli.patients.retained_data import describe_retained, retained_value
from consilium.cli.records.erased_keys import renew_after_erasure
from consilium.cli.records.parts_notice import describe_parts
from consilium.client.certified_state import CertifiedState
from consilium.client.follow_ups import SUSPECTED
from consilium.client.operations.charts import erasure as erasing
from consilium.client.operations.records.erasure_certificate import CERTIFICATE_BYTES_MAX, verify_certificate
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.user_files import write_new
from consilium.contracts.erasure.erasure_types import ErasureBasis, ErasureVerdict
from consilium.contracts.erasure.retention import HoldBasis
from consilium.contracts.erasure.retention_rules import retained_by
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime.edited_files import read_edited

OTHER_COPIES_NOTE: Final = (
    "You must destroy other copies yourself: copies of wallet files and of the database, disk snapshots, "
    "and data in the institution's own systems."
)

app = group()

ErasureArgument = Annotated[
    bytes, argument("ERASURE", "The erasure's id.", parser=identifier("an erasure's id"))
]
PatientOption = Annotated[bytes, variant(options.Patient, "The patient.")]


def _compartment_and_epoch(
    compartment: Annotated[
        bytes | None,
        option(
            "--compartment ID",
            "Erase this compartment.",
            parser=identifier("a compartment's id"),
            show_default="everything",
        ),
    ] = None,
    epoch: Annotated[
        int | None,
        option(
            "--epoch",
            "With --compartment, erase up to and including this epoch.",
            min=0,
            show_default="its current one",
        ),
    ] = None,
) -> tuple[bytes | None, int | None]:
    if epoch is not None and compartment is None:
        raise typer.BadParameter("--epoch is for --compartment")
    return compartment, epoch


@app.command(
    "request",
    epilog=example(
        "consilium erasure request --node demo/node-0 --wallet ada.wallet --basis consent-withdrawn",
        "consilium erasure request --node demo/node-0 --wallet ada.wallet --record 8c1f… --basis objected",
    ),
)
@signed(by=anybody)
async def request(
    session: Session,
    report: Report,
    signer: Signer,
    basis: Annotated[ErasureBasis, option("--basis", "The legal basis.")],
    records: Annotated[
        list[bytes] | None,
        option(
            "--record ID",
            "A record to erase. Repeatable.",
            parser=identifier("a record's id"),
            show_default="everything",
        ),
    ] = None,
    place: Annotated[tuple[bytes | None, int | None], Made(_compartment_and_epoch)] = (None, None),
    patient: Annotated[
        bytes | None, variant(options.Patient, "The patient.", show_default="the signer")
    ] = None,
    linked: LinkedAccount = None,
    yes: Annotated[
        bool, variant(options.Yes, "Do not ask for confirmation of a record's parts, or of names.")
    ] = False,
) -> Answer:
    """Order the erasure of records, a compartment, or all of a patient's data.

    A patient can order any erasure. An institution can order it for records that it authored, and a guardian for
    general records. The patient has 30 days to contest an institution's request. From protocol version 7, she can
    contest a guardian's request too.

    A record is erased with its results, files and originals, except for the parts that another record needs. In a
    terminal, the command lists them and asks first. Repeat a request to erase what an earlier one left.

    Data under a legal hold is kept, and the result shows the holder, basis and end date.
    Linked accounts keep their records, unless you erase everything and give --linked-wallet.
    Exit status 1 means that nothing is erased.
    """
    compartment, epoch = place
    is_own = patient in (None, session.identity)
    if linked is not None and (records or compartment or not is_own):
        raise typer.BadParameter("--linked-wallet is for the erasure of all of your own data")
    # The erasure destroys the links, so they are looked up first.
    accounts = await linked_erasure.linked_accounts(session, linked, report) if is_own and not records else []
    holders = (
        await erasing.summary_holders(session, patient or session.identity) if records or compartment else []
    )
    sentences = describe_summaries(holder_ids := [holder.hex() for holder in holders])
    plan = await erasing.plan_erasure(session, records, patient=patient) if records else None
    if plan is not None:
        sentences += describe_parts(plan.family, plan.selection)
        sentences += [
            f"If a sender states {plan.family.chart.type_of(record_id)} {record_id.hex()} again, for example at the "
            "next admission, its new message is stored, and the record can return. If the fact is wrong, ask the "
            "sender to correct its own system."
            for record_id in plan.may_return
        ]
    if sentences:
        report.note("\n".join(sentences))
        if not yes and sys.stdin.isatty():
            await asyncio.to_thread(typer.confirm, "Erase?", abort=True, err=True)
    verdict, commit_result = result = await erasing.request(
        session,
        basis,
        patient=patient,
        record_ids=records,
        compartment=compartment,
        epoch=epoch,
        finds_links=False,
        plan=plan,
    )
    answer = _verdict_answer(verdict, commit_result)
    if holder_ids:
        answer.value["summaries"] = holder_ids
    if result.may_return:
        answer.value["may_return"] = [record_id.hex() for record_id in result.may_return]
    if result.erased_parts:
        answer.value["erased_parts"] = [part_id.hex() for part_id in result.erased_parts]
    for file_id in result.kept_files:
        answer.value.setdefault("kept_files", []).append(file_id.hex())
        report.note(f"To erase the part that stays anyway, use --record {file_id.hex()}.")
    for record_id in result.unread_records:
        answer.value.setdefault("unread_records", []).append(record_id.hex())
        report.note(
            f"Record {record_id.hex()} could not be read completely. If it had a separate file, that file stays."
        )
    if not records and compartment is None and verdict.outcome != "refused":
        answer.value["unlinked"] = unlinked_data()
        report.note("\n".join(describe_unlinked(answer.value["unlinked"])))
    if compartment is not None:
        await renew_after_erasure(session, signer, patient or session.identity, report)
    if is_own and any("application" in held_item for held_item in answer.value["kept"]):
        with suppress(Refused):  # The erasure is committed, and `erasure kept` can ask again.
            answer.value["retained"] = await retained_value(session)
            report.note(describe_retained(answer.value["retained"]))
    if accounts and verdict.outcome != "refused":
        answer.value["linked"] = await linked_erasure.carry_over(session, accounts, linked, basis, report)
    return answer


@app.command(
    "contest", epilog=example("consilium erasure contest 4be0… --node demo/node-0 --wallet ada.wallet")
)
@signed(by=anybody)
async def contest(session: Session, erasure: ErasureArgument) -> Answer:
    """Contest a pending erasure as the patient, a guardian or the records' author, so that nothing is erased."""
    return _change_answer("is contested", erasure, await erasing.contest(session, erasure))


@app.command("pending", epilog=example("consilium erasure pending --node demo/node-0"))
@signed(by=anybody)
async def pending(session: Session) -> Answer:
    """List the pending erasures that you ordered or may contest.

    An institution sees here whether a guardian has asked to erase records that it wrote or holds.
    """
    erasures = await erasing.pending(session)
    json_output = [
        {
            "erasure": erasure_id.hex(),
            "patient": erasure.patient.hex(),
            "requested_by": erasure.requested_by.hex(),
            "records": None if erasure.records is None else [record.hex() for record in erasure.records],
            "due_ms": erasure.due_ms,
        }
        for erasure_id, erasure in erasures.items()
    ]
    rows = [
        (erasure_id.hex(), erasure.patient.hex(), erasure.requested_by.hex(), when(erasure.due_ms))
        for erasure_id, erasure in erasures.items()
    ]
    return Answer(json_output, table("pending erasures", ("erasure", "patient", "ordered by", "due"), rows))


@app.command("enact", epilog=example("consilium erasure enact 4be0… --node demo/node-0"))
@signed(by=anybody)
async def enact(session: Session, report: Report, erasure: ErasureArgument) -> Answer:
    """Carry out an erasure that you ordered and that was not contested in time.

    Exit status 1 means that holds block all of it.
    """
    answer = _verdict_answer(*await erasing.carry_out(session, erasure))
    if remaining := remaining_value(await erasing.remaining(session, erasure)):
        answer.value["remaining"] = remaining
        report.note("\n".join(describe_remaining(remaining)))
    return answer


@app.command(
    "attest", epilog=example("consilium erasure attest 4be0… --node demo/node-0 --wallet west.wallet")
)
@signed(by=anybody)
async def attest(session: Session, erasure: ErasureArgument) -> Answer:
    """As an institution that has left the network, attest that you have destroyed your copies of the erased data.

    Sign with the institution's wallet, and use any member's node. A member's own node attests automatically.
    """
    return _change_answer("is attested", erasure, await erasing.attest(session, erasure))


@app.command(
    "hold",
    epilog=example(
        "consilium erasure hold --node demo/node-0 --patient 5b0c… --basis legal-obligation --until 10y"
    ),
)
@signed(by=institution)
async def hold(
    session: Session,
    patient: PatientOption,
    basis: Annotated[HoldBasis, option("--basis", "The legal basis.")],
    until: Annotated[int, variant(options.Until, "When the hold expires.")],
    compartment: Annotated[
        bytes | None,
        option(
            "--compartment ID",
            "Only records in this compartment.",
            parser=identifier("a compartment's id"),
            show_default="all",
        ),
    ] = None,
    everything: Annotated[
        bool, option("--everything", "As an authority, hold the records of all authors.")
    ] = False,
) -> Answer:
    """Place a legal hold that prevents the erasure of a patient's records that this institution authored."""
    hold_id, commit_result = await erasing.hold(
        session, patient, basis, not_after_ms=until, compartment=compartment, everything=everything
    )
    return Answer(
        {"hold": hold_id.hex(), "not_after_ms": until, "transaction": commit_result.id.hex()},
        f"hold {hold_id.hex()} until {when(until)}",
    )


@app.command("lift", epilog=example("consilium erasure lift 1d77… --node demo/node-0"))
@signed(by=institution)
async def lift(
    session: Session,
    held: Annotated[bytes, argument("HOLD", "The hold's id.", parser=identifier("a hold's id"))],
) -> Answer:
    """Lift a legal hold of this node's institution early."""
    return _change_answer("is lifted", held, await erasing.lift(session, held))


@app.command(
    "retain",
    epilog=example(
        "consilium erasure retain claims --basis legal-obligation --for 10y --node demo/node-0",
        "consilium erasure retain claims --withdraw --node demo/node-0",
    ),
)
@signed(by=institution)
async def retain(
    session: Session,
    application: Annotated[
        str, argument("APPLICATION", "The application whose data the law makes you keep.")
    ],
    basis: Annotated[HoldBasis, option("--basis", "The legal basis.")] = "legal-obligation",
    period: Annotated[
        int | None,
        option("--for TIME", "How long you keep it after an erasure, such as 10y.", parser=duration),
    ] = None,
    withdraw: Annotated[bool, option("--withdraw", "Withdraw the rule for later erasures.")] = False,
) -> Answer:
    """Declare that this institution keeps an application's data after every erasure of a whole patient.

    Every later certificate names the rule, so it does not show whose data you have. Your node deletes the data when
    the period ends. A rule keeps no records, because only a hold can do that.
    """
    if bool(period) == withdraw:
        raise typer.BadParameter("give either --for with a period, or --withdraw")
    applications_with_data = [name for name, plugin in plugins.installed().items() if plugin.manifest.privacy]
    if application not in applications_with_data and not withdraw:
        raise typer.BadParameter(
            f"{application!r} stores no personal data: choose from {', '.join(applications_with_data)}"
        )
    commit_result = await erasing.retain(session, application, basis, period_ms=period or 0)
    json_output = {
        "application": application,
        "period_ms": period or 0,
        "transaction": commit_result.id.hex(),
    }
    return Answer(
        json_output, f"the retention rule for {application} is {'withdrawn' if withdraw else 'declared'}"
    )


@app.command("rules", epilog=example("consilium erasure rules --node demo/node-0"))
@unsigned
async def rules(session: Session) -> Answer:
    """List all institutions' retention rules."""
    retention_rules = await erasing.rules(session)
    json_output = [
        {
            "holder": rule.holder.hex(),
            "application": rule.application,
            "basis": rule.basis,
            "period_ms": rule.period_ms,
        }
        for rule in retention_rules
    ]
    rows = [
        (rule.holder.hex(), rule.application, rule.basis, f"{rule.period_ms / DAY_MS:g}")
        for rule in retention_rules
    ]
    return Answer(
        json_output, table(f"{len(rows)} retention rules", ("holder", "application", "basis", "days"), rows)
    )


@app.command("kept", epilog=example("consilium erasure kept --node demo/node-0 --wallet ada.wallet"))
@signed(by=anybody)
async def kept(session: Session) -> Answer:
    """Ask each institution what its retention rules have kept about an erased patient.

    Only the patient gets an answer. Exit status 1 means that an institution did not answer.
    """
    retained = await retained_value(session)
    exit_status = ExitStatus.REFUSED if retained["unanswered"] else ExitStatus.OK
    return Answer(retained, describe_retained(retained), exit_status)


@app.command("status", epilog=example("consilium erasure status 4be0… --node demo/node-0"))
@unsigned
async def status(session: Session, erasure: ErasureArgument) -> Answer:
    """Show an erasure's status: what is held and why, which parts remain, and which holders have yet to attest."""
    erasure_state = await erasing.status(session, erasure)
    departed_holders = [holder.hex() for holder in await erasing.departed(session, erasure_state.missing)]
    json_output = erasure_value(erasure, erasure_state) | {"departed": departed_holders}
    if remaining := remaining_value(await erasing.remaining(session, erasure)):
        json_output |= {"remaining": remaining, "complete": False}
    for follow_up_id in dict.fromkeys(part["erasure"] for part in remaining):
        if follow_up_id and (await erasing.status(session, bytes.fromhex(follow_up_id))).basis == SUSPECTED:
            json_output.setdefault("suspected", []).append(follow_up_id)
    if (erased_ms := erasure_state.carried_out_ms) and (
        holders := await erasing.summary_holders(session, erasure_state.patient, erased_ms)
    ):
        json_output["summaries"] = [holder.hex() for holder in holders]
    return Answer(json_output, describe_status(json_output))


@app.command("list", epilog=example("consilium erasure list --node demo/node-0 --patient 5b0c…"))
@unsigned
async def list_(session: Session, patient: PatientOption) -> Answer:
    """List the erasures that were ordered for a patient."""
    await require_known(session.rpc, patient)
    json_output = [
        erasure_value(*id_and_state) for id_and_state in await erasing.erasures_of(session, patient)
    ]
    columns = ("erasure", "ordered", "basis", "outcome", "missing")
    rows = [
        (
            erasure["erasure"],
            when(erasure["requested_ms"]),
            erasure["basis"],
            erasure["outcome"],
            len(erasure["missing"]),
        )
        for erasure in json_output
    ]
    return Answer(json_output, table(f"{len(rows)} erasures", columns, rows))


@app.command(
    "certificate", epilog=example("consilium erasure certificate 4be0… --node demo/node-0 --out ada.erasure")
)
@unsigned
async def certificate(
    session: Session,
    erasure: ErasureArgument,
    out: options.OutFile,
) -> Answer:
    """Create and verify an erasure certificate, which can later be verified without a node.

    It lists the holders that have not attested yet as missing. Create it again once they have.
    """
    raw = await erasing.certificate(session, erasure)
    json_output = certified_value(verify_certificate(raw, session.genesis))
    write_new(out, raw)
    return Answer({"file": str(out), **json_output}, describe_certificate(json_output))


@app.command("verify", epilog=example("consilium erasure verify ada.erasure --genesis demo/genesis.json"))
@reported
def verify(
    file: Annotated[Path, argument("FILE", "The certificate.")],
    genesis: options.Genesis,
) -> Answer:
    """Verify an erasure certificate with only the genesis file. Exit status 1 means that it is invalid."""
    genesis_document = ceremony.read_genesis(genesis)
    raw = read_edited(file, CERTIFICATE_BYTES_MAX)
    json_output = {"valid": True, **certified_value(verify_certificate(raw, genesis_document))}
    return Answer(json_output, describe_certificate(json_output))


@app.command(
    "unlink",
    epilog=example("consilium erasure unlink --node demo/node-0 --patient 5b0c… --patients patients/"),
)
@reported
def unlink(
    report: Report,
    node: options.Node,
    patient: PatientOption,
    patients: Annotated[
        Path | None,
        option(
            "--patients DIR",
            "A folder of patient wallets that `records import` used, in addition to [intake] "
            "patients_folder.",
        ),
    ] = None,
) -> None:
    """Destroy this institution's link between an erased patient's pseudonym and their identity.

    This erases the patient from the institution's database, as a running node does automatically, and deletes their
    wallet file in --patients. Automatic imports for that patient stop. The command is
    allowed only after the whole patient was erased and this institution has no hold, because the chart cannot be
    found afterwards. Data under a retention rule remains. It is safe to repeat. Exit status 1 means that the
    link is still needed.
    """
    node_target = target(node)
    wallet = node_target.institution()
    if node_target.config is None:
        raise typer.BadParameter(
            "--node must be the node's folder, because the data to destroy is stored there"
        )

    async def read_retention() -> tuple[dict[bytes, int], int]:
        async with node_target.connect() as (rpc, genesis):
            session = Session(rpc, genesis, wallet)
            await erasing.require_unneeded(session, patient)
            retention_ends = await CertifiedState(rpc).judge(
                lambda state: retained_by(state, wallet.identity, patient)
            )
            return retention_ends, await session.tip_ms()

    retained_schemas = plugins.retained_schemas(*asyncio.run(read_retention()))
    # These modules are slow to import.
    from consilium.database import open_database
    from consilium.ingest.identity_erasure import destroy_mapping

    with open_database(node_target.config, wallet) as database:
        destruction = destroy_mapping(database, plugins.schemas(), patient, patients, retained_schemas)
    json_output = {
        "patient": patient.hex(),
        "person": destruction.person,
        "imports": destruction.imports,
        "wallet": None if destruction.wallet is None else str(destruction.wallet),
    }
    wallet_note = "no wallet was found" if destruction.wallet is None else f"{destruction.wallet} is removed"
    message = (
        f"{patient.hex()} is no longer linked to a person here: {destruction.imports} imports, {wallet_note}"
    )
    if not (destruction.person or destruction.imports):
        message = f"this institution has no data that identifies {patient.hex()}"
    report.answer(Answer(json_output, message))
    if retained_schemas:
        report.note(
            f"Your retention rules keep any data in: {', '.join(schema.name for schema in retained_schemas)}."
        )
    report.note("\n".join([OTHER_COPIES_NOTE, *describe_unlinked(unlinked_data())]))


# --- shared code ------------------------------------------------------------------------------------------------------


def _verdict_answer(verdict: ErasureVerdict, commit_result: Committed) -> Answer:
    json_output = verdict_value(verdict, commit_result.id, commit_result.height)
    is_refused = verdict.outcome == "refused"
    return Answer(
        json_output,
        describe_erasure_verdict(json_output),
        ExitStatus.REFUSED if is_refused else ExitStatus.OK,
    )


def _change_answer(outcome_text: str, erasure_or_hold_id: bytes, commit_result: Committed) -> Answer:
    json_output = {
        "id": erasure_or_hold_id.hex(),
        "transaction": commit_result.id.hex(),
        "height": commit_result.height,
    }
    return Answer(json_output, f"{erasure_or_hold_id.hex()} {outcome_text}")
