"""`consilium supply`: packs from their maker to who uses them, in a few words each."""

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
from consilium.applications.supply.cli import context, dscsa, output, scanning, selling
from consilium.applications.supply.cli.context import (
    BookOption,
    ByCountOption,
    LotArgument,
    goods,
    opened,
    record,
)
from consilium.applications.supply.formats import documents
from consilium.applications.supply.formats.codes import scanned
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
from consilium.applications.supply.workflows import (
    capture,
    inventory,
    recalls as recalling,
    serial_publishing,
    typed_events,
)
from consilium.applications.supply.workflows.event_rules import Reported
from consilium.applications.supply.workflows.typed_events import Named, told
from consilium.client import SECRET_MODE, Session, free_path, read_given, write_json, write_new
from consilium.ledger.api import DIGEST_BYTES, Refused

app = group()

Goods = Annotated[Named, Made(goods)]
Why = Annotated[contract.Stopped, option("--why", "What is wrong with them.")]
WhoArgument = Annotated[bytes, argument("WHO", "An institution.", parser=identity_id)]


# --- at the counter -------------------------------------------------------------------------------------------------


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
    """Say whether a pack may be handed out: genuine, not sold before, not recalled, not past its last day.

    Without a code it waits for a scanner, and answers each scan at once. The status is 1 where one must not be handed
    out.
    """
    async with context.looked_into(chosen, book) as known:
        if codes and len(codes) == 1:
            return await scanning.one(session, known, codes[0])
        return await scanning.many(session, known, report, codes)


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
        option("--note FILE", "Write what whoever gets them keeps, one pack a line.", parser=free_path),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Sell packs, or use them in a patient: once, and for good. Whoever gets them keeps the note that is shown.

    By that note their own wallet finds a recall (`mine`), and nobody learns what they take.
    """
    async with opened(chosen, book) as known:
        sale = await selling.prepared(session, known, named)
        await sale.sell(session)
    if note is not None:
        write_new(note, "".join(f"{one}\n" for one in sale.notes).encode(), SECRET_MODE)
    return output.sold(named, sale.notes)


@app.command(
    "reverse", epilog=example("consilium supply reverse '(01)09521001123457(21)1001' --node demo/node-1")
)
@signed(by=anybody)
async def reverse(session: Session, chosen: Node, named: Goods, *, book: BookOption = None) -> Answer:
    """Take a sale back within ten days: the packs never left the counter."""
    event = told(Correction, named, session.clock_ms, of="selling")
    return await _recorded(session, chosen, book, named, event, "not sold, and here again")


@app.command("mine", epilog=example("consilium supply mine notes --node demo/node-1"))
@unsigned
async def mine(
    session: Session,
    files: Annotated[
        list[Path],
        argument(
            "FILE...",
            "Where you keep the notes of your packs: files, or folders; texts and FHIR exports too.",
        ),
    ],
) -> Answer:
    """Find out, as a patient, whether something that you were given is recalled. The node does not learn what it is."""
    own = noted.read(files)
    return output.mine(own, recalling.affected(own, await recalling.recalled(session)))


# --- goods ----------------------------------------------------------------------------------------------------------


@app.command("stock", epilog=example("consilium supply stock --node demo/node-1"))
@signed(by=anybody)
async def stock(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """List what is here, on its way, sold and set aside, lot by lot, by the institution's own book."""
    async with opened(chosen, book) as known:
        await capture.finish(session, known)  # what was not answered has its answer by now
        await inventory.coming(session, known)
        return output.stock(await inventory.rows(known))


@app.command("incoming", epilog=example("consilium supply incoming --node demo/node-1"))
@signed(by=anybody)
async def incoming(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """List what others sent here, and nobody received yet."""
    async with opened(chosen, book) as known:
        return output.incoming(await inventory.coming(session, known))


@app.command(
    "capture",
    epilog=example(
        "consilium supply capture events.json --node demo/node-1",
        "consilium supply capture day/*.xml --node demo/node-1 --json",
    ),
)
@signed(by=anybody)
async def capture_(
    session: Session,
    chosen: Node,
    report: Report,
    files: Annotated[
        list[Path], argument("FILE...", "EPCIS 2.0 in JSON or XML, or 1.2 in XML, as your system writes it.")
    ],
    *,
    by_count: ByCountOption = False,
    book: BookOption = None,
) -> Answer:
    """Record what happened, as your system tells it: packs made, packed, sent, received, sold, returned, destroyed.

    Each event counts or is refused by itself. A document that is not valid counts for nothing.
    """
    captured: dict[Path, list[capture.Outcome]] = {}
    async with opened(chosen, book) as known:
        for path in files:
            raw = read_given(path, documents.DOCUMENT_BYTES_MAX)
            captured[path] = await capture.capture(session, known, raw, by_count=by_count)
            done = output.captured(captured)
            report.stands(done.value, lambda console, shown=done.shown: console.print(shown))  # type: ignore[misc]
    return output.captured(captured)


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
        str | None, option("--lot NUMBER", "The lot's number.", show_default="as the codes say")
    ] = None,
    last_day: Annotated[
        datetime | None,
        option(
            "--last-day DAY",
            "The last day on which they may be used.",
            formats=["%Y-%m-%d"],
            show_default="as the codes say",
        ),
    ] = None,
    *,
    by_count: ByCountOption = False,
    book: BookOption = None,
) -> Answer:
    """Put packs into trade, as their maker: from now on they exist, and are here."""
    day = last_day.date() if last_day else named.last_day
    name = lot or named.lot
    event = told(Commissioning, named, session.clock_ms, lot=name, last_day=day, by_count=by_count)
    return await _recorded(session, chosen, book, named, event, "made")


@app.command("describe", epilog=example("consilium supply describe 09521001123457 --node demo/node-0"))
@signed(by=anybody)
async def describe(
    session: Session,
    chosen: Node,
    product: Annotated[str, argument("GTIN", "The product's number, or a pack's code.")],
    *,
    book: BookOption = None,
) -> Answer:
    """Leave the sealed list of a product's packs anew, as their maker, where nodes lost it.

    Packs come onto it by themselves when they leave for the first time.
    """
    gtin = getattr(scanned(product).key, "gtin", "")
    async with opened(chosen, book) as known:
        pages = await serial_publishing.describe_again(session, known, gtin)
    return Answer({"gtin": gtin, "pages": pages}, f"{gtin}: {pages} pages of its list are with the nodes")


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
    to: Annotated[bytes, option("--to WHO", "Which institution gets them.", parser=identity_id)],
    back: Annotated[bool, option("--back", "They return: recalled packs travel so alone.")] = False,
    *,
    book: BookOption = None,
) -> Answer:
    """Send packs and cases to another institution. They stay here until it takes them. Their list travels sealed."""
    async with opened(chosen, book) as known:
        gln = await typed_events.gln_of(known, to)
        event = told(Shipping, named, session.clock_ms, receiver=gln, is_return=back)
        await record(session, known, event)
    return Answer(
        {**output.goods_value(named), "to": to.hex()},
        f"{output.called(named)} on the way to {to.hex()}, which receives them",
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
    arrived: Annotated[Named | None, Made(context.goods_or_all)],
    *,
    book: BookOption = None,
) -> Answer:
    """Take over what arrived. What was announced and is not there stays with its sender."""
    async with opened(chosen, book) as known:
        coming = await inventory.coming(session, known)  # a case has no longer in it what was called off
        named = arrived or inventory.all_of(coming)
        if not named:
            return Answer(output.goods_value(named), "Nothing is on its way to here.")
        await record(session, known, told(Receiving, named, session.clock_ms))
    return Answer(output.goods_value(named), f"{output.called(named)} received")


@app.command(
    "call-off", epilog=example("consilium supply call-off '(00)009521001000000008' --node demo/node-0")
)
@signed(by=anybody)
async def call_off(session: Session, chosen: Node, named: Goods, *, book: BookOption = None) -> Answer:
    """Take back what was sent, and nobody received."""
    event = told(VoidShipping, named, session.clock_ms)
    return await _recorded(session, chosen, book, named, event, "here again")


@app.command(
    "remove",
    epilog=example("consilium supply remove '(01)09521001123457(21)1001' --why destroyed --node demo/node-1"),
)
@signed(by=anybody)
async def remove(
    session: Session,
    chosen: Node,
    named: Goods,
    why: Annotated[contract.Lost, option("--why", "What became of them; void: they were never made.")],
    *,
    book: BookOption = None,
) -> Answer:
    """Take packs out of trade, for good."""
    now = session.clock_ms
    events = {
        "destroyed": told(Destroying, named, now),
        "used": told(Decommissioning, named, now),
        "void": told(Correction, named, now, of="making"),
    }
    return await _recorded(session, chosen, book, named, events[why], "out of trade")


@app.command(
    "stop",
    epilog=example("consilium supply stop '(01)09521001123457(21)1001' --why suspect --node demo/node-1"),
)
@signed(by=anybody)
async def stop(session: Session, chosen: Node, named: Goods, why: Why, *, book: BookOption = None) -> Answer:
    """Say that packs were stolen, or look wrong: nobody sells or sends them."""
    event = told(Hold, named, session.clock_ms, reason=why)
    return await _recorded(session, chosen, book, named, event, "stopped")


@app.command(
    "resume",
    epilog=example("consilium supply resume '(01)09521001123457(21)1001' --why suspect --node demo/node-1"),
)
@signed(by=anybody)
async def resume(
    session: Session, chosen: Node, named: Goods, why: Why, *, book: BookOption = None
) -> Answer:
    """Say that stopped packs were found, or are right."""
    event = told(Hold, named, session.clock_ms, reason=why, is_lifted=True)
    return await _recorded(session, chosen, book, named, event, "in trade again")


async def _recorded(
    session: Session, chosen: Node, book: Path | None, named: Named, event: Reported, became: str
) -> Answer:
    """One event, and what people are told of it."""
    async with opened(chosen, book) as known:
        await record(session, known, event)
    return Answer(output.goods_value(named), f"{output.called(named)}: {became}")


# --- papers ---------------------------------------------------------------------------------------------------------

TableOption = Annotated[
    Path | None,
    option(
        "--names CSV", "What products and institutions are called: code,name,strength,form,container,address."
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
    sent: Annotated[str, argument("CODE", "A pack or case that was sent last with it.")],
    out: options.OutFile,
    names: TableOption = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Write what US law wants to go with a shipment (DSCSA): transaction information and transaction statement."""
    table = dscsa.read_table(names)
    async with opened(chosen, book) as known:
        shipment = await inventory.shipment_of(known, scanned(sent).key)
        paper = await dscsa.statement(known, session.identity, shipment, table)
    return _written(out, paper)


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
    asked: Annotated[str, argument("CODE", "The pack or lot that somebody asks about.")],
    out: options.OutFile,
    names: TableOption = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Answer a tracing request (DSCSA): from whom a pack or lot came here, to whom it went, and whom to warn of it."""
    table = dscsa.read_table(names)
    async with opened(chosen, book) as known:
        paper = await dscsa.traced(known, session.identity, scanned(asked).key, table)
    return _written(out, paper)


def _written(out: Path, paper: dscsa.Paper) -> Answer:
    write_json(out, paper.value)
    told = f"{out}: {plural(len(paper.value['transaction_information']), 'transaction')}"
    if paper.missing:
        told += "\nThe law asks for more. Add to the table of --names:\n" + "\n".join(paper.missing)
    return Answer({"file": str(out), "missing": list(paper.missing), **paper.value}, told)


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
        contract.Reach, option("--reach", "Who gives packs back: those too who got them, or not.")
    ],
    notice: Annotated[
        bytes | None,
        option(
            "--notice DIGEST",
            "Why: what `consilium documents publish` printed.",
            parser=digits(DIGEST_BYTES, "a document's digest"),
        ),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Recall a lot, as its maker or an authority: from now on nobody sells it, wherever its packs are.

    All that is made of it is stopped too. `recalls LOT` counts who has answered.
    """
    async with opened(chosen, book) as known:
        lots = await context.lots_meant(session, known, lot)
    await recalling.recall_all(session, lots, reach, notice)
    return Answer(
        {"lots": [one.hex() for one in lots], "reach": reach},
        f"{lot} is recalled. `consilium supply recalls '{lot}'` says who has answered.",
    )


@app.command("lift", epilog=example("consilium supply lift '(01)09521001123457(10)A1' --node demo/node-0"))
@signed(by=anybody)
async def lift(session: Session, chosen: Node, lot: LotArgument, *, book: BookOption = None) -> Answer:
    """Take a recall back, as who made it: it was a mistake."""
    async with opened(chosen, book) as known:
        lots = await context.lots_meant(session, known, lot)
    for one in lots:
        await client.lift(session, one)
    return Answer({"lots": [one.hex() for one in lots]}, f"{lot} is not recalled any more")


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
        argument("[LOT]", "Say who has packs of it, and who has answered.", show_default="all that are here"),
    ] = None,
    watch: Annotated[
        bool, option("--watch", "Go on, and tell of each recall when it comes, until Ctrl-C.")
    ] = False,
    *,
    book: BookOption = None,
) -> Answer:
    """List recalled packs that are here or were sold here; or, of one lot, who has not answered yet."""
    if watch and (lot is not None or report.as_json):
        raise Refused("cli.bad_value", "--watch is for people, and all lots: programs subscribe to events")
    async with opened(chosen, book) as known:
        if watch:
            async for found in inventory.watched(session, known):
                report.console.print(output.recalls(found).shown)
        if lot is None:
            return output.recalls(await inventory.recalls_here(session, known))
        lots = await context.lots_meant(session, known, lot)
    return output.standing([await recalling.standing(session, one) for one in lots])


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
    lot: Annotated[
        str | None, argument("[LOT]", "Which recall is answered.", show_default="all recalls")
    ] = None,
    aside: Annotated[
        int | None,
        option(
            "--aside N",
            "So many packs were taken off the shelf.",
            min=0,
            show_default="what the book says is here",
        ),
    ] = None,
    heard: Annotated[int, option("--heard N", "Of so many that were sold somebody has heard.", min=0)] = 0,
    *,
    book: BookOption = None,
) -> Answer:
    """Answer recalls, when the packs are off the shelf: how many were set aside, and of how many others you heard."""
    if lot is None and (aside is not None or heard):
        raise Refused("cli.bad_value", "--aside and --heard are of one recall: name its lot")
    async with opened(chosen, book) as known:
        await known.require_owner(session.identity)
        found = await inventory.recalls_here(session, known)
        if lot is not None:
            meant = await context.lots_meant(session, known, lot)
            found = [one for one in found if one.row.lot.id in meant]
            if not found:
                raise contract.NOT_RECALLED(lot)
    said = [(one.row.lot, output.aside_of(one.row) if aside is None else aside, heard) for one in found]
    for one, count, of_sold in said:
        await client.answer(session, one.id, count, of_sold)
    return output.answered(said)


# --- who may, and what is over --------------------------------------------------------------------------------------


@app.command(
    "accredit",
    epilog=example("consilium supply accredit 9521001 'Northwind Medicines' --until 5y --node demo/node-3"),
)
@signed(by=anybody)
async def accredit(
    session: Session,
    prefix: Annotated[
        str, argument("PREFIX", "The GS1 company prefix: how the numbers of the maker's products begin.")
    ],
    maker: WhoArgument,
    until: options.Until,
) -> Answer:
    """Say who makes packs under a company prefix, as an institution with the role issuer; said again, with a new end.

    An end in the past takes it back.
    """
    done = await client.accredit(session, prefix, maker, until)
    return Answer(
        {"prefix": prefix, "maker": maker.hex(), "until_ms": until, **committed(done)},
        f"{maker.hex()} makes packs under {prefix} until {when(until)}",
    )


@app.command(
    "introduce",
    epilog=example("consilium supply introduce 9521005000006 'Linden Pharmacy' --node demo/node-0"),
)
@signed(by=anybody)
async def introduce(
    session: Session,
    chosen: Node,
    gln: Annotated[str, argument("GLN", "The number of a firm or place, as in your documents.")],
    who: WhoArgument,
    *,
    book: BookOption = None,
) -> Answer:
    """Say which institution documents mean by a GLN. Makers' numbers are known by their company prefix."""
    number = gs1_keys.number(gln.strip(), gs1_keys.GLN_DIGITS, "GLN")
    async with opened(chosen, book) as known:
        await known.introduce(number, who)
    return Answer({"gln": number, "who": who.hex()}, f"{number} is {who.hex()}")


@app.command("clear", epilog=example("consilium supply clear --node demo/node-1"))
@signed(by=anybody)
async def clear(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """Take lots out of the ledger's state that are in the institution's book, and past their last day."""
    async with opened(chosen, book) as known:
        lots = await inventory.clear(session, known)
    return Answer(
        {"lots": [one.hex() for one in lots]},
        f"Out of the ledger's state: {plural(len(lots), 'lot')}",
    )
