"""The `consilium questions` commands for federated queries: open tables, send inquiries and answer them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import (
    Answer,
    Made,
    Node,
    StoreLocation,
    argument,
    committed,
    completion,
    digits,
    duration,
    duration_option,
    example,
    folder_of,
    group,
    identifier,
    identity_id,
    institution,
    option,
    options,
    patients_in,
    signed,
    terminology_of,
    unsigned,
    when,
)
from consilium.applications.questions import client, contract
from consilium.applications.questions.cli import aggregation_output, output, risk_output
from consilium.applications.questions.client import charts, queries, risk
from consilium.applications.questions.client.secure import snapshots
from consilium.applications.questions.database.store import FOLDER, AnswerStore
from consilium.applications.questions.errors import BAD_DATA, SHELF
from consilium.applications.questions.formats import results
from consilium.applications.questions.model import design, design_checks, matching, privacy_budget, rows
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.risk.published import LOOKBACK_DAYS_DEFAULT, LOOKBACK_DAYS_MAX
from consilium.applications.questions.model.rows import Row
from consilium.client import SECRET_MODE, Session, read_given, write_new
from consilium.ledger.api import DIGEST_BYTES

WAIT_S_MAX: Final = 7 * 86_400

app = group()

InquiryArgument = Annotated[
    bytes,
    argument("INQUIRY", "An inquiry id, as listed by `inquiries`.", parser=identifier("an inquiry's id")),
]
TableArgument = Annotated[
    bytes, argument("TABLE", "A table id, as listed by `tables`.", parser=identifier("a table's id"))
]
TableOption = Annotated[
    bytes | None,
    option(
        "--table TABLE",
        "The table to answer for, if the inquiry includes several of yours.",
        parser=identifier("a table's id"),
    ),
]
DocumentArgument = Annotated[
    bytes,
    argument(
        "DOCUMENT",
        "A document digest, as printed by `publish`.",
        parser=digits(DIGEST_BYTES, "a document's digest"),
    ),
]
AggregationArgument = Annotated[
    bytes,
    argument(
        "AGGREGATION",
        "An aggregation id, as listed by `aggregations`.",
        parser=identifier("an aggregation's id"),
    ),
]
AskerOption = Annotated[
    list[str] | None,
    option(
        "--asker WHO",
        "An institution that may query the table. Repeatable.",
        autocompletion=completion.names,
        show_default="all institutions",
    ),
]
ShelfOption = Annotated[
    Path | None,
    option(
        "--shelf DIR",
        "Store the committed answers in a separate database in this folder.",
        show_default="the institution's database",
    ),
]


@dataclass(frozen=True, slots=True)
class _RowSource:
    """The source of patient rows: a CSV file, or a list of patients whose charts are read."""

    data: Path | None
    patients: Path | None
    everyone: bool

    async def rows(self, session: Session, node: Node, study_design: Design) -> Sequence[Row]:
        """Load the rows. Raises `questions.bad_data`, or any error of `charts.read`."""
        if [self.data is not None, self.patients is not None, self.everyone].count(True) != 1:
            raise BAD_DATA(
                "give exactly one source of patient data: a CSV file (--data) or charts (--charts or --all-charts)"
            )
        terminology_tables = await terminology_of(node, session)
        matching.report_gaps(study_design, terminology_tables)
        if self.data is not None:
            return rows.read(
                read_given(self.data, rows.DATA_BYTES_MAX), study_design, identity_id, terminology_tables
            )
        if self.everyone:
            return await client.read_charts(session, study_design, terminology_tables)
        patients = patients_in(self.patients or Path())
        if not patients:
            raise BAD_DATA(f"{self.patients} contains no patient ids")
        return await charts.read(session, patients, study_design, terminology_tables)


def _row_source(
    data: Annotated[
        Path | None,
        option(
            "--data FILE",
            "A CSV file with a `patient` column of ledger ids and the queried columns.",
        ),
    ] = None,
    patients: Annotated[
        Path | None,
        option(
            "--charts PATIENTS",
            "Read these patients' charts: a file with one id per line, or the folder created by `records "
            "import --patients`.",
        ),
    ] = None,
    everyone: Annotated[
        bool, option("--all-charts", "Read the charts of all patients who consent to research by you.")
    ] = False,
) -> _RowSource:
    return _RowSource(data, patients, everyone)


People = Annotated[_RowSource, Made(_row_source)]


# --- viewing ----------------------------------------------------------------------------------------------------------


@app.command("tables", epilog=example("consilium questions tables --node demo/node-1"))
@unsigned
async def tables(
    session: Session,
    owner: Annotated[
        bytes | None, argument("WHO", "The owner.", parser=identity_id, show_default="all institutions")
    ] = None,
) -> Answer:
    """List the tables that institutions have opened for queries, with their mode and remaining privacy budget."""
    return output.tables([*await client.tables(session, owner), *await client.secure_tables(session, owner)])


@app.command("inquiries", epilog=example("consilium questions inquiries --node demo/node-0"))
@signed(by=institution)
async def inquiries(session: Session) -> Answer:
    """List the inquiries that this institution sent or received."""
    return output.inquiries(await client.inquiries(session))


@app.command("show", epilog=example("consilium questions show 5b0c… --node demo/node-1"))
@unsigned
async def show(session: Session, inquiry: InquiryArgument) -> Answer:
    """Show an inquiry's combined results and each institution's status, including broken commitments."""
    return output.inquiry(await queries.inquiry(session, inquiry))


@app.command("cost", epilog=example("consilium questions cost 50000 --answers 4 --node demo/node-0"))
@unsigned
async def cost(
    session: Session,
    micro_rho: Annotated[
        int, argument("COST", "The cost of one inquiry, in micro-rho.", min=1, max=contract.BUDGET_MAX)
    ],
    answers: Annotated[
        int, option("--answers", "The number of answers at this cost.", min=1, max=privacy_budget.ANSWERS_MAX)
    ] = 1,
) -> Answer:
    """Show a count's margin of error at a given privacy cost, and the total privacy loss of several answers."""
    study_design = design.design_of({"columns": {"sex": {}}, "questions": [{"count": {}}]})
    (noise_scale,) = privacy_budget.scales(study_design, micro_rho)
    epsilon = privacy_budget.epsilon_of_gaussian(noise_scale.count, answers)
    margin = privacy_budget.Z_95 * noise_scale.count
    json_value = {
        "margin": margin,
        "epsilon": epsilon,
        "delta": privacy_budget.DELTA,
        "micro_rho": micro_rho * answers,
    }
    message = (
        f"± {margin:.1f} patients with 95% confidence. {answers} such answers cost {micro_rho * answers:,} "
        f"micro-rho: epsilon {epsilon:.3f} at delta {privacy_budget.DELTA:g}"
    )
    return Answer(json_value, message)


# --- tables -----------------------------------------------------------------------------------------------------------


@app.command("publish", epilog=example("consilium questions publish asthma.json --node demo/node-3"))
@signed(by=institution)
async def publish(
    session: Session,
    file: Annotated[
        Path, argument("FILE", "A ViewDefinition, or a JSON file of columns and questions. See the README.")
    ],
) -> Answer:
    """Publish a study's columns and questions so that institutions can open tables for it."""
    content = read_given(file, design.FILE_BYTES_MAX)
    digest = await client.publish(session, content)
    study = design.read(content)
    understood = [
        f"Columns: {', '.join(column.name for column in study.columns)}",
        *(
            f"Question {number}: {results.describe(study, question)}"
            for number, question in enumerate(study.questions, 1)
        ),
    ]
    return Answer(
        {"document": digest.hex(), "understood": understood},
        "\n".join([*understood, f"document {digest.hex()}"]),
    )


@app.command("check", epilog=example("consilium questions check 5b0c… --data asthma.csv --node demo/node-0"))
@signed(by=institution)
async def check(session: Session, chosen: Node, document: DocumentArgument, people: People) -> Answer:
    """Compute a study's counts locally, and show which of them could identify a patient, with safer alternative
    questions.

    Each patient's research consent is checked on the ledger. No other data leaves the institution.
    """
    study_design = await client.read_document(session, document)
    return output.counting(
        await client.check(session, study_design, await people.rows(session, chosen, study_design))
    )


@app.command(
    "open",
    epilog=example(
        "consilium questions open Asthma 5b0c… --data asthma.csv --until 1y --node demo/node-0",
        "consilium questions open Free 5b0c… --charts patients --budget 1000000 --until 1y --node demo/node-0",
    ),
)
@signed(by=institution)
async def open_(
    session: Session,
    name: Annotated[str, argument("NAME", "Your name for the table. It cannot be reused.")],
    document: DocumentArgument,
    people: People,
    until: options.Until,
    chosen: Node,
    budget: Annotated[
        int,
        option(
            "--budget",
            "Answer any question with added noise, up to this budget in micro-rho.",
            min=0,
            max=contract.BUDGET_MAX,
            show_default="none: exact answers to the published questions",
        ),
    ] = 0,
    asker: AskerOption = None,
    leave_out: Annotated[
        bool, option("--leave-out", "Open the table even if some answers must be withheld.")
    ] = False,
    shelf: ShelfOption = None,
) -> Answer:
    """Open a table of patient data for queries. It gives either exact answers to a published list of questions, or
    noisy answers within a privacy budget.

    A table never does both. A table with exact answers is checked first, and is not opened if an answer could identify
    a patient.
    """
    study_design = await client.read_document(session, document)
    table = await client.open(
        session,
        name,
        document,
        until,
        await people.rows(session, chosen, study_design),
        _answer_store(session, chosen, shelf),
        budget=budget,
        askers=[identity_id(requester) for requester in asker or ()],
        leave_out=leave_out,
    )
    return Answer(
        {"table": table.id.hex(), "until_ms": until}, f"table {table.id.hex()} is open until {when(until)}"
    )


@app.command("close", epilog=example("consilium questions close 5b0c… --node demo/node-0"))
@signed(by=institution)
async def close(session: Session, table: TableArgument) -> Answer:
    """Close a table to further queries. It cannot be reopened."""
    committed_transaction = await client.close(session, table)
    return Answer(
        {"table": table.hex(), **committed(committed_transaction)}, f"table {table.hex()} is closed"
    )


# --- asking and answering ---------------------------------------------------------------------------------------------


@app.command(
    "ask",
    epilog=example(
        "consilium questions ask 5b0c… 77aa… --node demo/node-3",
        "consilium questions ask 5b0c… 77aa… --questions mine.json --cost 50000 --node demo/node-3",
    ),
)
@signed(by=institution)
async def ask(
    session: Session,
    asked: Annotated[list[str], argument("TABLE…", "One or more table ids, as listed by `tables`.")],
    questions: Annotated[
        Path | None,
        option(
            "--questions FILE",
            "A JSON file of questions for noisy tables. The README has an example.",
            show_default="the tables' own list",
        ),
    ] = None,
    price: Annotated[
        int,
        option(
            "--cost",
            "The privacy budget that each table spends, in micro-rho.",
            min=0,
            max=contract.BUDGET_MAX,
        ),
    ] = 0,
    to_commit: Annotated[
        int,
        option(
            "--commit-within TIME", "How long institutions have to commit to their answers.", parser=duration
        ),
    ] = "7d",  # type: ignore[assignment]
    to_open: Annotated[
        int, option("--open-within TIME", "How long they then have to reveal them.", parser=duration)
    ] = "7d",  # type: ignore[assignment]
) -> Answer:
    """Send an inquiry to several tables. Each institution commits to its answer before it sees any other."""
    parse_table_id = identifier("a table's id")
    questions_json = None if questions is None else read_given(questions, design.FILE_BYTES_MAX)
    table_ids = [parse_table_id(table_text) for table_text in asked]
    inquiry_id = await client.ask(
        session, table_ids, questions_json, price, commit_ms=to_commit, open_ms=to_open
    )
    return Answer({"inquiry": inquiry_id.hex()}, f"inquiry {inquiry_id.hex()}")


@app.command(
    "commit", epilog=example("consilium questions commit 5b0c… --data asthma.csv --node demo/node-0")
)
@signed(by=institution)
async def commit(
    session: Session,
    inquiry: InquiryArgument,
    people: People,
    chosen: Node,
    table: TableOption = None,
    shelf: ShelfOption = None,
) -> Answer:
    """Compute this institution's answer and commit to it, excluding patients who have withdrawn consent."""
    study_design = await client.asked_of(session, inquiry, table)
    count_result = await client.commit(
        session,
        inquiry,
        await people.rows(session, chosen, study_design),
        _answer_store(session, chosen, shelf),
        table,
    )
    json_value = {
        "inquiry": inquiry.hex(),
        "persons": count_result.persons if count_result else None,
        "unknown": list(count_result.unknown) if count_result else None,
    }
    return Answer(json_value, output.committed(count_result))


@app.command("refuse", epilog=example("consilium questions refuse 5b0c… --node demo/node-0"))
@signed(by=institution)
async def refuse(
    session: Session,
    inquiry: InquiryArgument,
    chosen: Node,
    table: TableOption = None,
    shelf: ShelfOption = None,
) -> Answer:
    """Commit to an answer that withholds every count. Reveal it like any other answer."""
    await client.refuse(session, inquiry, _answer_store(session, chosen, shelf), table)
    return Answer({"inquiry": inquiry.hex()}, "the refusal is committed: publish it with `reveal`")


@app.command("reveal", epilog=example("consilium questions reveal 5b0c… --node demo/node-0"))
@signed(by=institution)
async def reveal(
    session: Session,
    inquiry: InquiryArgument,
    chosen: Node,
    table: TableOption = None,
    shelf: ShelfOption = None,
) -> Answer:
    """Reveal this institution's answer, once all have committed or the commit deadline has passed."""
    committed_transaction = await client.reveal(
        session, inquiry, _answer_store(session, chosen, shelf), table
    )
    return Answer(
        {"inquiry": inquiry.hex(), **committed(committed_transaction)},
        "the answer is revealed: see it with `show`",
    )


@app.command(
    "extract",
    epilog=example(
        "consilium questions extract promise.json --data asthma.csv --out now.csv --node demo/node-0"
    ),
)
@signed(by=institution)
async def extract(
    session: Session,
    chosen: Node,
    file: Annotated[
        Path,
        argument(
            "PROMISE", "A JSON file of columns and a k-anonymity requirement. The README has an example."
        ),
    ],
    people: People,
    out: options.OutFile,
) -> Answer:
    """Write an extract for internal use, if it still meets its k-anonymity requirement.

    Run this before every use, because one patient's withdrawal can break the guarantee for others.
    """
    study_design = design_checks.read_file(read_given(file, design.FILE_BYTES_MAX))
    extract_rows = await client.extract(
        session, study_design, await people.rows(session, chosen, study_design)
    )
    write_new(out, rows.to_csv(study_design, extract_rows), SECRET_MODE)
    return Answer(
        {"persons": len(extract_rows), "out": str(out)},
        f"{out} has {len(extract_rows)} patients, in groups of at least {study_design.k}",
    )


@app.command(
    "rows", epilog=example("consilium questions rows 5b0c… --data heart.csv --out now.csv --node demo/node-0")
)
@signed(by=institution)
async def rows_(
    session: Session, chosen: Node, document: DocumentArgument, people: People, out: options.OutFile
) -> Answer:
    """Write the rows of the patients who currently consent, without ids, for this institution's own program."""
    study_design = await client.read_document(session, document)
    consenting_rows = await client.consenting_rows(
        session, await people.rows(session, chosen, snapshots.exact_values(study_design))
    )
    write_new(out, rows.to_csv(study_design, consenting_rows), SECRET_MODE)
    return Answer(
        {"persons": len(consenting_rows), "out": str(out)}, f"{out} has {len(consenting_rows)} patients"
    )


# --- secure aggregation -----------------------------------------------------------------------------------------------


@app.command(
    "open-secure",
    epilog=example(
        "consilium questions open-secure Heart 5b0c… --data heart.csv --until 1y --node demo/node-0"
    ),
)
@signed(by=institution)
async def open_secure(
    session: Session,
    name: Annotated[str, argument("NAME", "Your name for the table. It cannot be reused.")],
    document: DocumentArgument,
    people: People,
    until: options.Until,
    chosen: Node,
    asker: AskerOption = None,
    shelf: ShelfOption = None,
) -> Answer:
    """Open a table for regression models and counts that are summed securely over three or more institutions."""
    study_design = snapshots.exact_values(await client.read_document(session, document))
    table_id, missing_counts = await client.open_secure(
        session,
        name,
        document,
        until,
        await people.rows(session, chosen, study_design),
        _answer_store(session, chosen, shelf),
        askers=[identity_id(requester) for requester in asker or ()],
    )
    return aggregation_output.opened(table_id, until, missing_counts)


@app.command(
    "aggregate",
    epilog=example("consilium questions aggregate 5b0c… 77aa… 91fe… --model model.json --node demo/node-3"),
)
@signed(by=institution)
async def aggregate(
    session: Session,
    asked: Annotated[list[str], argument("TABLE…", "The secure tables of three or more institutions.")],
    model: Annotated[
        Path | None,
        option(
            "--model FILE",
            "A JSON file with a linear, logistic or Poisson model, its outcome and its terms.",
            show_default="the study's counts",
        ),
    ] = None,
    within: Annotated[
        int, option("--within TIME", "How long the institutions have to join and finish.", parser=duration)
    ] = "7d",  # type: ignore[assignment]
) -> Answer:
    """Request a regression model or counts by secure aggregation, which hides each institution's own sums."""
    model_json = None if model is None else read_given(model, design.FILE_BYTES_MAX)
    table_ids = [identifier("a table's id")(table_text) for table_text in asked]
    aggregation_id = await client.aggregate(session, table_ids, model_json, within_ms=within)
    return Answer({"aggregation": aggregation_id.hex()}, f"aggregation {aggregation_id.hex()}")


@app.command("aggregations", epilog=example("consilium questions aggregations --node demo/node-0"))
@signed(by=institution)
async def aggregations(session: Session) -> Answer:
    """List the aggregations that this institution requested or was asked to join."""
    return aggregation_output.listing(await client.aggregations(session), await session.tip_ms())


@app.command("join", epilog=example("consilium questions join 5b0c… --node demo/node-0"))
@signed(by=institution)
async def join(
    session: Session, aggregation: AggregationArgument, chosen: Node, shelf: ShelfOption = None
) -> Answer:
    """Approve this institution's participation in a secure aggregation. Its gateway then computes its part of each
    round, or you can run `contribute` to do so.
    """
    await client.join(session, aggregation, _answer_store(session, chosen, shelf))
    return aggregation_output.report(await client.aggregation(session, aggregation))


@app.command("contribute", epilog=example("consilium questions contribute 5b0c… --node demo/node-0"))
@signed(by=institution)
async def contribute(
    session: Session,
    aggregation: AggregationArgument,
    chosen: Node,
    wait: Annotated[
        int,
        duration_option(
            "--wait", "How long to wait for the other institutions.", "seconds", min=0, max=WAIT_S_MAX
        ),
    ] = 600,
    shelf: ShelfOption = None,
) -> Answer:
    """Compute this institution's part of each round of an aggregation that it has joined. Run it again to resume."""
    return aggregation_output.report(
        await client.contribute(session, aggregation, _answer_store(session, chosen, shelf), wait)
    )


@app.command("decline", epilog=example("consilium questions decline 5b0c… --node demo/node-0"))
@signed(by=institution)
async def decline(session: Session, aggregation: AggregationArgument) -> Answer:
    """Stop an aggregation that this institution requested or was asked to join."""
    committed_transaction = await client.decline(session, aggregation)
    return Answer(
        {"aggregation": aggregation.hex(), **committed(committed_transaction)}, "the aggregation is stopped"
    )


@app.command("result", epilog=example("consilium questions result 5b0c… --node demo/node-3"))
@unsigned
async def result(session: Session, aggregation: AggregationArgument) -> Answer:
    """Show an aggregation's coefficients or counts, the institutions that it waits for, or why it was refused."""
    return aggregation_output.report(await client.aggregation(session, aggregation))


# --- risk models ------------------------------------------------------------------------------------------------------


@app.command(
    "calibrate", epilog=example("consilium questions calibrate 5b0c… --all-charts --node demo/node-3")
)
@signed(by=institution)
async def calibrate(
    session: Session,
    aggregation: AggregationArgument,
    people: People,
    chosen: Node,
    shelf: ShelfOption = None,
) -> Answer:
    """Publish how well another group's logistic model predicts your patients' outcomes.

    Patients of earlier tables are left out, and the others can never be in a later table or calibration.
    """
    report, _ = await risk.read_fit(session, aggregation)
    patient_rows = await people.rows(session, chosen, snapshots.exact_values(report.study))
    digest = await client.calibrate(session, aggregation, patient_rows, _answer_store(session, chosen, shelf))
    return Answer({"calibration": digest.hex()}, f"calibration {digest.hex()}")


@app.command(
    "publish-model",
    epilog=example(
        "consilium questions publish-model 5b0c… --outcome 'Heart disease' --calibration 77aa… --node demo/node-3"
    ),
)
@signed(by=institution)
async def publish_model(
    session: Session,
    aggregation: AggregationArgument,
    outcome: Annotated[str, option("--outcome TEXT", "What the model predicts, and for which period.")],
    calibration: Annotated[
        list[bytes],
        option(
            "--calibration DOCUMENT",
            "A digest that `calibrate` printed. Repeatable.",
            parser=digits(DIGEST_BYTES, "a document's digest"),
        ),
    ],
    cohort: Annotated[
        bytes | None,
        option(
            "--cohort AGGREGATION",
            "An aggregation of the study's counts over the same tables, which describes the patients.",
            parser=identifier("an aggregation's id"),
        ),
    ] = None,
    lookback: Annotated[
        int,
        duration_option(
            "--lookback", "How old a patient's measurement may be.", "days", min=1, max=LOOKBACK_DAYS_MAX
        ),
    ] = LOOKBACK_DAYS_DEFAULT,
) -> Answer:
    """Publish a calibrated logistic model, so that institutions can adopt it for single patients."""
    digest = await client.publish_risk_model(
        session, aggregation, outcome, calibration, cohort=cohort, lookback_days=lookback
    )
    return risk_output.risk_model(await client.risk_model(session, digest))


@app.command("model", epilog=example("consilium questions model 91fe… --node demo/node-0"))
@unsigned
async def show_model(session: Session, document: DocumentArgument) -> Answer:
    """Show a published risk model with its cohort and its calibrations."""
    return risk_output.risk_model(await client.risk_model(session, document))


def _answer_store(session: Session, node: Node, shelf_folder: Path | None) -> AnswerStore:
    """Return the answer store. Raises `questions.not_on_shelf` if neither --shelf nor a node folder is given."""
    if shelf_folder is None and folder_of(node) is None:
        raise SHELF("--node is an address, so give a folder with --shelf")
    return AnswerStore(StoreLocation.of(session, node, FOLDER, shelf_folder))
