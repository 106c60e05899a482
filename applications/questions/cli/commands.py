"""`consilium questions`: let your patients be counted, ask other institutions, and answer together with them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    Made,
    Node,
    argument,
    committed,
    completion,
    digits,
    duration,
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
    unsigned,
    when,
)
from consilium.applications.questions import client, contract
from consilium.applications.questions.cli import output
from consilium.applications.questions.errors import BAD_DATA, SHELF
from consilium.applications.questions.model import design, privacy_budget, rows
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.rows import Row
from consilium.applications.questions.operations import charts, queries
from consilium.applications.questions.store import Shelf
from consilium.client import SECRET_MODE, Session, read_given, write_new
from consilium.ledger.api import DIGEST_BYTES

SHELF_FOLDER = "questions"
"""Within a node's folder."""

app = group()

InquiryArgument = Annotated[
    bytes, argument("INQUIRY", "As `inquiries` lists it.", parser=identifier("an inquiry's id"))
]
TableArgument = Annotated[
    bytes, argument("TABLE", "As `tables` lists it.", parser=identifier("a table's id"))
]
TableOption = Annotated[
    bytes | None,
    option(
        "--table TABLE",
        "Which one, where several of this institution's are asked.",
        parser=identifier("a table's id"),
    ),
]
DocumentArgument = Annotated[
    bytes, argument("DOCUMENT", "As `publish` says it.", parser=digits(DIGEST_BYTES, "a document's digest"))
]
ShelfOption = Annotated[
    Path | None,
    option(
        "--shelf DIR",
        "Where this institution keeps the answers to which it commits.",
        show_default="questions, in the node's folder",
    ),
]


@dataclass(frozen=True, slots=True)
class _People:
    """Where the rows come from."""

    data: Path | None
    patients: Path | None

    async def rows(self, session: Session, has: Design) -> Sequence[Row]:
        """Raises Refused `questions.bad_data`, and as `charts.read`."""
        if (self.data is None) == (self.patients is None):
            raise BAD_DATA("name either a table (--data) or patients, whose charts are read (--charts)")
        if self.data is not None:
            return rows.read(read_given(self.data, rows.DATA_BYTES_MAX), has, identity_id)
        patients = patients_in(self.patients or Path())
        if not patients:
            raise BAD_DATA(f"{self.patients} has no patient's id")
        return await charts.read(session, patients, has)


def _people(
    data: Annotated[
        Path | None,
        option(
            "--data FILE",
            "A CSV file with a column `patient` (ids on the ledger), and those that are asked about.",
        ),
    ] = None,
    patients: Annotated[
        Path | None,
        option(
            "--charts PATIENTS",
            "Read the charts of these patients: a file with an id in each line, or the folder that "
            "`records import --patients` made.",
        ),
    ] = None,
) -> _People:
    return _People(data, patients)


People = Annotated[_People, Made(_people)]


# --- looking ----------------------------------------------------------------------------------------------------------


@app.command("tables", epilog=example("consilium questions tables --node demo/node-1"))
@unsigned
async def tables(
    session: Session,
    owner: Annotated[
        bytes | None, argument("WHO", "Whose.", parser=identity_id, show_default="all institutions")
    ] = None,
) -> Answer:
    """List what institutions answer questions about, exactly or with noise, and what is left of their budgets."""
    return output.tables(await client.tables(session, owner))


@app.command("inquiries", epilog=example("consilium questions inquiries --node demo/node-0"))
@signed(by=institution)
async def inquiries(session: Session) -> Answer:
    """List what this institution asked, and what it was asked."""
    return output.inquiries(await client.inquiries(session))


@app.command("show", epilog=example("consilium questions show 5b0c… --node demo/node-1"))
@unsigned
async def show(session: Session, inquiry: InquiryArgument) -> Answer:
    """Show what institutions answered together, who has yet to, and who departed from what they committed to."""
    return output.inquiry(await queries.inquiry(session, inquiry))


@app.command("cost", epilog=example("consilium questions cost 50000 --answers 4 --node demo/node-0"))
@unsigned
async def cost(
    session: Session,
    micro_rho: Annotated[
        int, argument("COST", "Of one inquiry, in micro-rho.", min=1, max=contract.BUDGET_MAX)
    ],
    answers: Annotated[
        int, option("--answers", "So many of the same cost.", min=1, max=privacy_budget.ANSWERS_MAX)
    ] = 1,
) -> Answer:
    """Say how much noise a count has at a cost, and what so many answers together tell about a person at most."""
    asked = design.design_of({"columns": {"sex": {}}, "questions": [{"count": {}}]})
    (spread,) = privacy_budget.scales(asked, micro_rho)
    epsilon = privacy_budget.epsilon_of_gaussian(spread.count, answers)
    margin = privacy_budget.SURE * spread.count
    value = {
        "margin": margin,
        "epsilon": epsilon,
        "delta": privacy_budget.DELTA,
        "micro_rho": micro_rho * answers,
    }
    said = (
        f"± {margin:.1f} persons, nineteen times of twenty. {answers} such answers cost {micro_rho * answers:,} "
        f"micro-rho: epsilon {epsilon:.3f} at delta {privacy_budget.DELTA:g}"
    )
    return Answer(value, said)


# --- what may be asked ------------------------------------------------------------------------------------------------


@app.command("publish", epilog=example("consilium questions publish asthma.json --node demo/node-3"))
@signed(by=institution)
async def publish(
    session: Session,
    file: Annotated[
        Path, argument("FILE", "Columns, and the list of questions: JSON, as the README has it.")
    ],
) -> Answer:
    """Publish what a study asks, so that institutions can open tables for it."""
    digest = await client.publish(session, read_given(file, design.FILE_BYTES_MAX))
    return Answer({"document": digest.hex()}, f"document {digest.hex()}")


@app.command("check", epilog=example("consilium questions check 5b0c… --data asthma.csv --node demo/node-0"))
@signed(by=institution)
async def check(session: Session, document: DocumentArgument, people: People) -> Answer:
    """Count for this institution alone, and see which answers would single somebody out, and what to ask instead.

    The ledger is asked for each patient whether they permit research. Nothing else leaves.
    """
    has = await client.read_document(session, document)
    return output.counting(await client.check(session, has, await people.rows(session, has)))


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
    name: Annotated[str, argument("NAME", "Your own for it. A name serves once.")],
    document: DocumentArgument,
    people: People,
    until: options.Until,
    chosen: Node,
    budget: Annotated[
        int,
        option(
            "--budget",
            "Answer any question with noise, until so many micro-rho are spent.",
            min=0,
            max=contract.BUDGET_MAX,
            show_default="none: exact answers to the list",
        ),
    ] = 0,
    asker: Annotated[
        list[str] | None,
        option(
            "--asker WHO",
            "Who may ask; may be given again.",
            autocompletion=completion.names,
            show_default="all institutions",
        ),
    ] = None,
    leave_out: Annotated[
        bool, option("--leave-out", "Open it even if some answers of the list have to be withheld.")
    ] = False,
    shelf: ShelfOption = None,
) -> Answer:
    """Let your patients be counted: exactly, by a published list, or with noise, from a budget. Never both.

    A list is tried as a whole first: nothing is opened if an answer would single somebody out.
    """
    has = await client.read_document(session, document)
    table = await client.open(
        session,
        name,
        document,
        until,
        await people.rows(session, has),
        _shelf(chosen, shelf),
        budget=budget,
        askers=[identity_id(one) for one in asker or ()],
        leave_out=leave_out,
    )
    return Answer(
        {"table": table.id.hex(), "until_ms": until}, f"table {table.id.hex()} is open until {when(until)}"
    )


@app.command("close", epilog=example("consilium questions close 5b0c… --node demo/node-0"))
@signed(by=institution)
async def close(session: Session, table: TableArgument) -> Answer:
    """Let nobody ask a table any more. It cannot be opened again."""
    done = await client.close(session, table)
    return Answer({"table": table.hex(), **committed(done)}, f"table {table.hex()} is closed")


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
    asked: Annotated[list[str], argument("TABLE…", "One or several, as `tables` lists them.")],
    questions: Annotated[
        Path | None,
        option(
            "--questions FILE",
            "What is asked of tables that answer with noise: JSON, as the README has it.",
            show_default="the tables' own list",
        ),
    ] = None,
    price: Annotated[
        int, option("--cost", "What each table spends on it, in micro-rho.", min=0, max=contract.BUDGET_MAX)
    ] = 0,
    to_commit: Annotated[
        int, option("--commit-within TIME", "How long institutions can commit.", parser=duration)
    ] = "7d",  # type: ignore[assignment]
    to_open: Annotated[
        int, option("--open-within TIME", "And then, open their answers.", parser=duration)
    ] = "7d",  # type: ignore[assignment]
) -> Answer:
    """Ask institutions all at once. None sees another's answer before it has committed to its own."""
    read = identifier("a table's id")
    raw = None if questions is None else read_given(questions, design.FILE_BYTES_MAX)
    tables_ = [read(one) for one in asked]
    inquiry = await client.ask(session, tables_, raw, price, commit_ms=to_commit, open_ms=to_open)
    return Answer({"inquiry": inquiry.hex()}, f"inquiry {inquiry.hex()}")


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
    """Count for an inquiry, and commit to the answer. Whoever has withdrawn is not in it."""
    has = await client.asked_of(session, inquiry, table)
    found = await client.commit(
        session, inquiry, await people.rows(session, has), _shelf(chosen, shelf), table
    )
    value = {"inquiry": inquiry.hex(), "persons": found.persons if found else None}
    return Answer(value, output.committed(found))


@app.command("reveal", epilog=example("consilium questions reveal 5b0c… --node demo/node-0"))
@signed(by=institution)
async def reveal(
    session: Session,
    inquiry: InquiryArgument,
    chosen: Node,
    table: TableOption = None,
    shelf: ShelfOption = None,
) -> Answer:
    """Open the answer to which this institution committed, once all have, or their time is over."""
    done = await client.reveal(session, inquiry, _shelf(chosen, shelf), table)
    return Answer({"inquiry": inquiry.hex(), **committed(done)}, "the answer is open: `show` has it")


@app.command(
    "extract",
    epilog=example(
        "consilium questions extract promise.json --data asthma.csv --out now.csv --node demo/node-0"
    ),
)
@signed(by=institution)
async def extract(
    session: Session,
    file: Annotated[
        Path, argument("PROMISE", "Columns, and how alike persons are: JSON, as the README has it.")
    ],
    people: People,
    out: options.OutFile,
) -> Answer:
    """Take an extract for work in this institution, if it is still as anonymous as promised.

    Type it before every use: one person who withdraws can break the promise for others.
    """
    promised = design.read(read_given(file, design.FILE_BYTES_MAX))
    found = await client.extract(session, promised, await people.rows(session, promised))
    write_new(out, rows.written(promised, found), SECRET_MODE)
    return Answer(
        {"persons": len(found), "out": str(out)},
        f"{out} has {len(found)} persons, {promised.k} alike at least",
    )


def _shelf(chosen: Node, named: Path | None) -> Shelf:
    """Raises Refused `questions.not_on_shelf` where nobody says where it is."""
    folder = folder_of(chosen)
    if named is None and folder is None:
        raise SHELF("--node is an address: name a folder")
    return Shelf(named or (folder or Path()) / SHELF_FOLDER)
