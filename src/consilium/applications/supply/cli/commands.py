"""The `consilium supply` commands, which track packs from the manufacturer to the patient."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    Made,
    Node,
    Report,
    anybody,
    argument,
    committed,
    digits,
    example,
    group,
    identity_id,
    option,
    options,
    plural,
    signed,
    unsigned,
    when,
)
from consilium.applications.supply import client, contract
from consilium.applications.supply.cli import cold_chain, context, dscsa, output, scanning, selling
from consilium.applications.supply.cli.context import (
    BookOption,
    ByCountOption,
    LotArgument,
    goods,
    open_inventory,
    record,
)
from consilium.applications.supply.database.records import Lot
from consilium.applications.supply.errors import TOO_PRECISE
from consilium.applications.supply.formats import product_names
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.formats.logger_files import LoggerOptions
from consilium.applications.supply.model import gs1_keys, pack_receipts as noted
from consilium.applications.supply.model.events import (
    Commissioning,
    Correction,
    Decommissioning,
    Destroying,
    Hold,
    Receiving,
    Shipping,
    VoidShipping,
)
from consilium.applications.supply.model.expiry import midnight_after
from consilium.applications.supply.workflows import (
    capture,
    inventory,
    recalls as recalling,
    serial_publishing,
    typed_events,
)
from consilium.applications.supply.workflows.event_inputs import ReportedEvent
from consilium.applications.supply.workflows.typed_events import ScannedGoods, manual_event
from consilium.client import SECRET_MODE, Session, free_path, write_json, write_new
from consilium.formats import dates
from consilium.ledger.api import DIGEST_BYTES, Refused

app = group()

Goods = Annotated[ScannedGoods, Made(goods)]
Why = Annotated[contract.Stopped, option("--why", "The reason why the packs are blocked.")]
WhoArgument = Annotated[bytes, argument("WHO", "An institution.", parser=identity_id)]


# --- dispensing -------------------------------------------------------------------------------------------------------


@app.command(
    "verify",
    epilog=example(
        "consilium supply verify '(01)09521001123457(21)1001' --node demo/node-1",
        "consilium supply verify --node demo/node-1 < scanned.txt",
    ),
)
@signed(by=context.onlooker)
async def verify(
    session: Session,
    chosen: Node,
    report: Report,
    codes: context.CodesArgument = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Verify that a pack can be dispensed: it is genuine, unsold, not recalled and not expired.

    Without a code, it reads from a scanner and answers each scan immediately. Exits with status 1 if a pack must
    not be dispensed.
    """
    async with context.open_inventory_if_present(session, chosen, book) as inventory_database:
        if codes and len(codes) == 1:
            return await scanning.verify_one(session, inventory_database, codes[0])
        return await scanning.verify_many(session, inventory_database, report, codes)


@app.command(
    "sell",
    epilog=example(
        "consilium supply sell '(01)09521001123457(21)1001' --node demo/node-1",
        "consilium supply sell 09521001123457 --count 2 --node demo/node-1",
    ),
)
@signed(by=anybody)
async def sell(
    session: Session,
    chosen: Node,
    named: Goods,
    note: Annotated[
        Path | None,
        option(
            "--note FILE", "Write the patient's pack receipts to a file, one on each line.", parser=free_path
        ),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Record that packs were sold or administered. Each pack can be sold only once.

    Give the recipient the receipt that is shown. With it they can check for recalls (`mine`) without revealing what
    they take.
    """
    async with open_inventory(session, chosen, book) as inventory_database:
        sale = await selling.prepare_sale(session, inventory_database, named)
        await sale.sell(session)
    if note is not None:
        write_new(note, "".join(f"{receipt}\n" for receipt in sale.notes).encode(), SECRET_MODE)
    return output.sold(named, sale.notes)


@app.command(
    "reverse", epilog=example("consilium supply reverse '(01)09521001123457(21)1001' --node demo/node-1")
)
@signed(by=anybody)
async def reverse(session: Session, chosen: Node, named: Goods, *, book: BookOption = None) -> Answer:
    """Reverse a sale within ten days, if the packs never left the premises."""
    event = manual_event(Correction, named, session.clock_ms, of="selling")
    return await _record_event(session, chosen, book, named, event, "sale reversed, back in stock")


@app.command("mine", epilog=example("consilium supply mine notes --node demo/node-1"))
@unsigned
async def mine(
    session: Session,
    files: Annotated[
        list[Path],
        argument(
            "FILE...",
            "Files or folders that contain your pack receipts, including text files and FHIR exports.",
        ),
    ],
) -> Answer:
    """Check whether a medicine or device that you were given is recalled.

    The node does not learn which ones you have.
    """
    receipts = noted.read(files)
    return output.mine(receipts, recalling.affected(receipts, await recalling.recalled(session)))


# --- goods ----------------------------------------------------------------------------------------------------------


@app.command("stock", epilog=example("consilium supply stock --node demo/node-1"))
@signed(by=anybody)
async def stock(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """List each lot's packs in stock, in transit, sold and set aside, from the local database."""
    async with open_inventory(session, chosen, book) as inventory_database:
        await capture.finish(session, inventory_database)  # resolve any unconfirmed transactions first
        await inventory.incoming_shipments(session, inventory_database)
        return output.stock(await inventory.rows(inventory_database))


@app.command("incoming", epilog=example("consilium supply incoming --node demo/node-1"))
@signed(by=anybody)
async def incoming(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """List the shipments to your institution that have not been received yet."""
    async with open_inventory(session, chosen, book) as inventory_database:
        return output.incoming(await inventory.incoming_shipments(session, inventory_database))


@app.command(
    "capture",
    epilog=example(
        "consilium supply capture events.json --node demo/node-1",
        "consilium supply capture day/*.xml --node demo/node-1 --json",
        "consilium supply capture logger.csv --container '(00)095210010000000017' --node demo/node-1",
    ),
)
@signed(by=anybody)
async def capture_(
    session: Session,
    chosen: Node,
    report: Report,
    files: Annotated[list[Path], argument("FILE...", "EPCIS documents: 2.0 in JSON or XML, or 1.2 in XML.")],
    logger: Annotated[LoggerOptions | None, Made(cold_chain.logger_options)],
    *,
    by_count: ByCountOption = False,
    book: BookOption = None,
) -> Answer:
    """Capture EPCIS events: packs commissioned, packed, shipped, received, sold, returned or destroyed.

    Each event is accepted or rejected independently. If a document is invalid, none of its events is recorded.
    """
    outcomes_by_file: dict[Path, list[capture.Outcome]] = {}
    async with open_inventory(session, chosen, book) as inventory_database:
        async for path, outcomes in capture.Recorder(session, inventory_database).capture_files(
            files, by_count=by_count, logger=logger
        ):
            outcomes_by_file[path] = outcomes
            interim_answer = output.captured(outcomes_by_file)
            report.stands(
                interim_answer.value,
                lambda console, rendering=interim_answer.shown: console.print(rendering),  # type: ignore[misc]
            )
    return output.captured(outcomes_by_file)


@app.command(
    "export",
    epilog=example(
        "consilium supply export --out events.jsonld --node demo/node-1",
        "consilium supply export --since 2026-03-01 --before 2026-04-01 --out march.jsonld --node demo/node-1",
    ),
)
@signed(by=anybody)
async def export(
    session: Session,
    chosen: Node,
    out: options.OutFile,
    since: Annotated[
        datetime | None,
        option("--since DAY", "Export only events on or after this day in UTC.", formats=["%Y-%m-%d"]),
    ] = None,
    before: Annotated[
        datetime | None,
        option("--before DAY", "Export only events before this day in UTC.", formats=["%Y-%m-%d"]),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Export your institution's events as an EPCIS 2.0 document in JSON-LD. It names no patient."""
    period = [None if day is None else dates.to_ms(day) for day in (since, before)]
    async with open_inventory(session, chosen, book) as inventory_database:
        await capture.finish(session, inventory_database)
        export_result = await client.export_epcis(inventory_database, *period)
    write_new(out, export_result.document, SECRET_MODE)
    summary = f"{out}: {plural(export_result.events, 'event')}"
    if export_result.omitted:
        summary += (
            f"\nNot exported: {plural(export_result.omitted, 'event')} that an earlier release "
            "recorded without content. If you still have their documents, capture them again and repeat the export."
        )
    return Answer(
        {"file": str(out), "events": export_result.events, "omitted": export_result.omitted}, summary
    )


@app.command("names", epilog=example("consilium supply names names.csv --node demo/node-1"))
@signed(by=anybody)
async def names(
    session: Session,
    chosen: Node,
    file: Annotated[
        Path,
        argument(
            "CSV", "A table with the columns code and name, and optionally strength, form and container."
        ),
    ],
    *,
    book: BookOption = None,
) -> Answer:
    """Store the names that the work pages show for products (by GTIN) and outside suppliers (by GLN)."""
    names_by_code = product_names.from_table(dscsa.read_table(file))
    async with open_inventory(session, chosen, book) as inventory_database:
        await inventory_database.set_names(names_by_code)
    count = len({code.lstrip("0") for code in names_by_code})
    return Answer({"names": count}, f"{plural(count, 'name')} stored")


@app.command(
    "make",
    epilog=example(
        "consilium supply make '(01)09521001123457(21)1001(17)280229(10)A1' --node demo/node-0",
        "consilium supply make 09521001123457 --count 500 --lot A2 --last-day 2028-02-29 --node demo/node-0",
    ),
)
@signed(by=anybody)
async def make(
    session: Session,
    chosen: Node,
    named: Goods,
    lot: Annotated[
        str | None, option("--lot NUMBER", "The lot number.", show_default="from the codes")
    ] = None,
    last_day: Annotated[
        datetime | None,
        option(
            "--last-day DAY",
            "The expiry date.",
            formats=["%Y-%m-%d"],
            show_default="from the codes",
        ),
    ] = None,
    *,
    by_count: ByCountOption = False,
    book: BookOption = None,
) -> Answer:
    """Commission new packs, as their manufacturer, and add them to your stock."""
    day = last_day.date() if last_day else None
    earliest_expiry = day or named.first_over
    if earliest_expiry is not None and midnight_after(earliest_expiry) <= await session.tip_ms():
        raise contract.BAD_PERIOD(f"{earliest_expiry} has passed")
    event = manual_event(
        Commissioning, named, session.clock_ms, lot=lot or "", last_day=day, by_count=by_count
    )
    return await _record_event(session, chosen, book, named, event, "made")


@app.command("describe", epilog=example("consilium supply describe 09521001123457 --node demo/node-0"))
@signed(by=anybody)
async def describe(
    session: Session,
    chosen: Node,
    product: Annotated[str, argument("GTIN", "The product's GTIN, or the code of one of its packs.")],
    *,
    book: BookOption = None,
) -> Answer:
    """Republish a product's encrypted serial number list, as its manufacturer, if the nodes have lost it.

    Packs are added to the list automatically when they are first shipped.
    """
    gtin = getattr(scanned(product).key, "gtin", "")
    async with open_inventory(session, chosen, book) as inventory_database:
        page_count = await serial_publishing.describe_again(session, inventory_database, gtin)
    return Answer(
        {"gtin": gtin, "pages": page_count}, f"{gtin}: published {page_count} pages of its serial number list"
    )


@app.command(
    "send",
    epilog=example(
        "consilium supply send '(00)009521001000000008' --to 'Linden Pharmacy' --node demo/node-0",
        "consilium supply send '(01)09521001123457(21)1001' --to 'Northwind Medicines' --back --node demo/node-1",
    ),
)
@signed(by=anybody)
async def send(
    session: Session,
    chosen: Node,
    named: Goods,
    to: Annotated[bytes, option("--to WHO", "The receiving institution.", parser=identity_id)],
    back: Annotated[
        bool, option("--back", "Ship them as a return. Recalled packs can only be shipped this way.")
    ] = False,
    *,
    book: BookOption = None,
) -> Answer:
    """Ship packs and cases to another institution, with an encrypted packing list. They are yours until received."""
    async with open_inventory(session, chosen, book) as inventory_database:
        gln = await typed_events.gln_of(inventory_database, to)
        event = manual_event(Shipping, named, session.clock_ms, receiver=gln, is_return=back)
        await record(session, inventory_database, event)
    return Answer(
        {**output.goods_value(named), "to": to.hex()},
        f"{output.describe_goods(named)} shipped to {to.hex()}, which must receive them",
    )


@app.command(
    "receive",
    epilog=example(
        "consilium supply receive --all --node demo/node-1",
        "consilium supply receive '(00)009521001000000008' --node demo/node-1",
    ),
)
@signed(by=anybody)
async def receive(
    session: Session,
    chosen: Node,
    arrived: Annotated[ScannedGoods | None, Made(context.goods_or_all)],
    *,
    book: BookOption = None,
) -> Answer:
    """Receive goods that have arrived. Anything that was shipped but is missing stays with the sender."""
    async with open_inventory(session, chosen, book) as inventory_database:
        incoming_shipments = await inventory.incoming_shipments(
            session, inventory_database
        )  # this also removes cancelled items from their cases
        received_goods = arrived or inventory.all_of(incoming_shipments)
        if not received_goods:
            return Answer(output.goods_value(received_goods), "There are no incoming shipments.")
        await record(session, inventory_database, manual_event(Receiving, received_goods, session.clock_ms))
    return Answer(output.goods_value(received_goods), f"{output.describe_goods(received_goods)} received")


@app.command(
    "call-off", epilog=example("consilium supply call-off '(00)009521001000000008' --node demo/node-0")
)
@signed(by=anybody)
async def call_off(session: Session, chosen: Node, named: Goods, *, book: BookOption = None) -> Answer:
    """Cancel the shipment of goods that have not been received."""
    event = manual_event(VoidShipping, named, session.clock_ms)
    return await _record_event(session, chosen, book, named, event, "back in stock")


@app.command(
    "remove",
    epilog=example("consilium supply remove '(01)09521001123457(21)1001' --why destroyed --node demo/node-1"),
)
@signed(by=anybody)
async def remove(
    session: Session,
    chosen: Node,
    named: Goods,
    why: Annotated[
        contract.Lost, option("--why", "What happened to the packs. Use void if they were never made.")
    ],
    *,
    book: BookOption = None,
) -> Answer:
    """Decommission packs that were destroyed, used up or never made."""
    now_ms = session.clock_ms
    events_by_reason = {
        "destroyed": manual_event(Destroying, named, now_ms),
        "used": manual_event(Decommissioning, named, now_ms),
        "void": manual_event(Correction, named, now_ms, of="making"),
    }
    return await _record_event(session, chosen, book, named, events_by_reason[why], "decommissioned")


@app.command(
    "stop",
    epilog=example("consilium supply stop '(01)09521001123457(21)1001' --why suspect --node demo/node-1"),
)
@signed(by=anybody)
async def stop(session: Session, chosen: Node, named: Goods, why: Why, *, book: BookOption = None) -> Answer:
    """Block packs that are stolen or suspect, so that they cannot be sold or shipped."""
    event = manual_event(Hold, named, session.clock_ms, reason=why)
    return await _record_event(session, chosen, book, named, event, "stopped")


@app.command(
    "resume",
    epilog=example("consilium supply resume '(01)09521001123457(21)1001' --why suspect --node demo/node-1"),
)
@signed(by=anybody)
async def resume(
    session: Session, chosen: Node, named: Goods, why: Why, *, book: BookOption = None
) -> Answer:
    """Unblock packs that have been found or cleared."""
    event = manual_event(Hold, named, session.clock_ms, reason=why, is_lifted=True)
    return await _record_event(session, chosen, book, named, event, "unblocked")


async def _record_event(
    session: Session,
    node: Node,
    database_path: Path | None,
    scanned_goods: ScannedGoods,
    event: ReportedEvent,
    outcome_text: str,
) -> Answer:
    """Record one event and describe the result."""
    async with open_inventory(session, node, database_path) as inventory_database:
        await record(session, inventory_database, event)
    return Answer(
        output.goods_value(scanned_goods), f"{output.describe_goods(scanned_goods)}: {outcome_text}"
    )


# --- DSCSA documents --------------------------------------------------------------------------------------------------

TableOption = Annotated[
    Path | None,
    option(
        "--names CSV",
        "A table of products and institutions, with the columns code,name,strength,form,container,address.",
    ),
]


@app.command(
    "statement",
    epilog=example(
        "consilium supply statement '(00)009521001000000008' --names names.csv --out papers.json --node demo/node-0"
    ),
)
@signed(by=context.onlooker)
async def statement(
    session: Session,
    chosen: Node,
    sent: Annotated[str, argument("CODE", "A pack or case. Its most recent shipment is used.")],
    out: options.OutFile,
    names: TableOption = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Write the DSCSA transaction information and transaction statement for a shipment (United States)."""
    table = dscsa.read_table(names)
    async with open_inventory(session, chosen, book) as inventory_database:
        shipment = await inventory.shipment_of(inventory_database, scanned(sent).key)
        document = await dscsa.statement(inventory_database, session.identity, shipment, table)
    return _write_document(out, document)


@app.command(
    "trace",
    epilog=example(
        "consilium supply trace '(01)00312345678906(21)1001' --names names.csv --out answer.json --node demo/node-1"
    ),
)
@signed(by=context.onlooker)
async def trace(
    session: Session,
    chosen: Node,
    asked: Annotated[str, argument("CODE", "The pack or lot to trace.")],
    out: options.OutFile,
    names: TableOption = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Answer a DSCSA tracing request: who supplied a pack or lot, who received it, and whom to notify."""
    table = dscsa.read_table(names)
    async with open_inventory(session, chosen, book) as inventory_database:
        document = await dscsa.tracing_response(
            inventory_database, session.identity, scanned(asked).key, table
        )
    return _write_document(out, document)


def _write_document(path: Path, document: dscsa.DscsaDocument) -> Answer:
    write_json(path, document.value)
    message = f"{path}: {plural(len(document.value['transaction_information']), 'transaction')}"
    if document.missing:
        message += "\nThe law requires more details. Add these to the --names table:\n" + "\n".join(
            document.missing
        )
    return Answer({"file": str(path), "missing": list(document.missing), **document.value}, message)


# --- recalls --------------------------------------------------------------------------------------------------------


@app.command(
    "recall",
    epilog=example("consilium supply recall '(01)09521001123457(10)A1' --reach patients --node demo/node-0"),
)
@signed(by=anybody)
async def recall(
    session: Session,
    chosen: Node,
    lot: LotArgument,
    reach: Annotated[
        contract.Reach,
        option("--reach", "How far the recall extends: to pharmacies only, or to patients as well."),
    ],
    notice: Annotated[
        bytes | None,
        option(
            "--notice DIGEST",
            "The recall notice: the digest that `consilium documents publish` printed.",
            parser=digits(DIGEST_BYTES, "a document's digest"),
        ),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Recall a lot, as its manufacturer or a regulator. Its packs can no longer be sold anywhere.

    Lots that were made from it are blocked too. `recalls LOT` shows which institutions have responded.
    """
    async with open_inventory(session, chosen, book) as inventory_database:
        lot_ids = await context.resolve_lots(session, inventory_database, lot)
    await recalling.recall_all(session, lot_ids, reach, notice)
    return Answer(
        {"lots": [lot_id.hex() for lot_id in lot_ids], "reach": reach},
        f"{lot} is recalled. `consilium supply recalls '{lot}'` shows who has responded.",
    )


@app.command("lift", epilog=example("consilium supply lift '(01)09521001123457(10)A1' --node demo/node-0"))
@signed(by=anybody)
async def lift(session: Session, chosen: Node, lot: LotArgument, *, book: BookOption = None) -> Answer:
    """Withdraw a recall that your institution issued in error."""
    async with open_inventory(session, chosen, book) as inventory_database:
        lot_ids = await context.resolve_lots(session, inventory_database, lot)
    for lot_id in lot_ids:
        await client.lift(session, lot_id)
    return Answer({"lots": [lot_id.hex() for lot_id in lot_ids]}, f"{lot} is no longer recalled")


@app.command(
    "recalls",
    epilog=example(
        "consilium supply recalls --node demo/node-1",
        "consilium supply recalls '(01)09521001123457(10)A1' --node demo/node-0",
    ),
)
@signed(by=context.onlooker)
async def recalls(
    session: Session,
    chosen: Node,
    report: Report,
    lot: Annotated[
        str | None,
        argument(
            "[LOT]",
            "Show which institutions hold packs of this lot, and which have responded.",
            show_default="all of your recalled lots",
        ),
    ] = None,
    watch: Annotated[
        bool, option("--watch", "Keep running and report each new recall, until Ctrl-C.")
    ] = False,
    *,
    book: BookOption = None,
) -> Answer:
    """List your recalled packs, in stock or sold. For one lot, show which institutions have not responded."""
    if watch and (lot is not None or report.as_json):
        raise Refused(
            "cli.bad_value",
            "--watch cannot be combined with a lot or --json: programs should subscribe to events",
        )
    async with open_inventory(session, chosen, book) as inventory_database:
        if watch:
            async for recalled_stock in inventory.watch_recalls(session, inventory_database):
                report.console.print(output.recalls(recalled_stock).shown)
        if lot is None:
            return output.recalls(await inventory.recalls_here(session, inventory_database))
        lot_ids = await context.resolve_lots(session, inventory_database, lot)
        steps_by_lot = {
            lot_id: local_lot.step
            for lot_id in lot_ids
            if (local_lot := await inventory_database.lot(lot_id)) is not None
        }
    return output.format_recall_progress(
        [await recalling.recall_progress(session, lot_id) for lot_id in lot_ids], steps_by_lot
    )


@app.command(
    "answer",
    epilog=example(
        "consilium supply answer --node demo/node-1",
        "consilium supply answer '(01)09521001123457(10)A1' --heard 12 --node demo/node-1",
    ),
)
@signed(by=anybody)
async def answer(
    session: Session,
    chosen: Node,
    lot: Annotated[str | None, argument("[LOT]", "The recalled lot.", show_default="all recalls")] = None,
    aside: Annotated[
        int | None,
        option(
            "--aside N",
            "The number of packs that you have quarantined.",
            min=0,
            show_default="your stock in the local database",
        ),
    ] = None,
    heard: Annotated[
        int, option("--heard N", "The number of sold packs that you have accounted for.", min=0)
    ] = 0,
    *,
    book: BookOption = None,
) -> Answer:
    """Respond to recalls with the number of packs that you quarantined and of sold packs that you accounted for."""
    if lot is None and (aside is not None or heard):
        raise Refused("cli.bad_value", "--aside and --heard apply to one recall: give its lot")
    async with open_inventory(session, chosen, book) as inventory_database:
        await inventory_database.require_owner(session.identity)
        recalled_stock = await inventory.recalls_here(session, inventory_database)
        if lot is not None:
            lot_ids = await context.resolve_lots(session, inventory_database, lot)
            recalled_stock = [
                stock_entry for stock_entry in recalled_stock if stock_entry.row.lot.id in lot_ids
            ]
            if not recalled_stock:
                raise contract.NOT_RECALLED(lot)
    responses = [
        (
            row.lot,
            output.shelf_count(row) if aside is None else _ledger_count(row.lot, aside),
            _ledger_count(row.lot, heard),
        )
        for row, _, _ in recalled_stock
    ]
    for recalled_lot, quarantined_count, accounted_count in responses:
        await client.answer(session, recalled_lot.id, quarantined_count, accounted_count)
    return output.format_responses(responses)


def _ledger_count(lot: Lot, quantity: int) -> int:
    """Convert a number of packs, or of a measured lot's unit, to the ledger's count."""
    step_count = lot.step.steps_in(quantity, lot.unit)
    if step_count is None:
        raise TOO_PRECISE(f"lot {lot.lot} is tracked in steps of {lot.step.text(1)}")
    return step_count


# --- accreditation and clean-up ---------------------------------------------------------------------------------------


@app.command(
    "accredit",
    epilog=example("consilium supply accredit 9521001 'Northwind Medicines' --until 5y --node demo/node-3"),
)
@signed(by=anybody)
async def accredit(
    session: Session,
    prefix: Annotated[
        str, argument("PREFIX", "The GS1 company prefix that the manufacturer's GTINs start with.")
    ],
    maker: WhoArgument,
    until: options.Until,
) -> Answer:
    """Accredit a manufacturer for a GS1 company prefix, or change the end date. Requires the issuer role.

    An end date in the past revokes the accreditation.
    """
    transaction = await client.accredit(session, prefix, maker, until)
    return Answer(
        {"prefix": prefix, "maker": maker.hex(), "until_ms": until, **committed(transaction)},
        f"{maker.hex()} is the manufacturer for {prefix} until {when(until)}",
    )


@app.command(
    "introduce",
    epilog=example("consilium supply introduce 9521005000006 'Linden Pharmacy' --node demo/node-0"),
)
@signed(by=anybody)
async def introduce(
    session: Session,
    chosen: Node,
    gln: Annotated[
        str, argument("GLN", "The Global Location Number of a company or site, as in your documents.")
    ],
    who: WhoArgument,
    *,
    book: BookOption = None,
) -> Answer:
    """Map a GLN in your documents to an institution. Manufacturers are recognised by their company prefix."""
    validated_gln = gs1_keys.number(gln.strip(), gs1_keys.GLN_DIGITS, "GLN")
    async with open_inventory(session, chosen, book) as inventory_database:
        await inventory_database.introduce(validated_gln, who)
    return Answer({"gln": validated_gln, "who": who.hex()}, f"{validated_gln} is {who.hex()}")


@app.command("clear", epilog=example("consilium supply clear --node demo/node-1"))
@signed(by=anybody)
async def clear(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """Remove the expired lots in your local database from the ledger's state."""
    async with open_inventory(session, chosen, book) as inventory_database:
        lot_ids = await inventory.clear(session, inventory_database)
    return Answer(
        {"lots": [lot_id.hex() for lot_id in lot_ids]},
        f"Removed from the ledger's state: {plural(len(lot_ids), 'lot')}",
    )


app.registered_commands += cold_chain.app.registered_commands
