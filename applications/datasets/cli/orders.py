"""`consilium datasets`, orders: from the first to the last, for who buys and who delivers."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    argument,
    committed,
    example,
    group,
    identity_id,
    institution,
    option,
    options,
    signed,
    when,
)
from consilium.applications.datasets import client, contract
from consilium.applications.datasets.cli import output
from consilium.applications.datasets.cli.parsers import (
    Diseases,
    OfferArgument,
    OrderArgument,
    RequestArgument,
    WordArgument,
)
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import delivery
from consilium.applications.datasets.operations import queries, researcher_checks
from consilium.client import SECRET_MODE, Session, free_path, read_given, read_json, write_new, write_over
from consilium.ledger.api import Refused

app = group()


@app.command("orders", epilog=example("consilium datasets orders --node demo/node-0"))
@signed(by=institution)
async def orders(session: Session) -> Answer:
    """List what this institution ordered, and what was ordered from it, with what comes next."""
    return output.orders(await client.orders(session))


@app.command("order", epilog=example("consilium datasets order word.json request.json --node demo/node-1"))
@signed(by=institution)
async def order(
    session: Session,
    word: WordArgument,
    request: RequestArgument,
    deliveries: Annotated[
        int, option("--deliveries N", "So many, one after the other.", min=1, max=contract.DELIVERIES_MAX)
    ] = 1,
    diseases: Diseases = None,
) -> Answer:
    """Order data. The price is set aside, and comes back if nothing is delivered in time.

    Where the line breaks off, type it again: the same word is the same order.
    """
    said = read_json(word, researcher_checks.Written)
    wanted = documents.read_request(read_given(request, documents.FILE_BYTES_MAX), diseases)
    placed = await client.order(session, bytes(said.offer), wanted.asked, said.word, deliveries=deliveries)
    value = {"order": placed.id.hex(), "state": placed.order.state, "until_ms": placed.order.until_ms}
    told = f"order {placed.id.hex()}: {output.NEXT[placed.order.state]}, until {when(placed.order.until_ms)}"
    return Answer(value, told)


@app.command("renew", epilog=example("consilium datasets renew word.json --node demo/node-1"))
@signed(by=institution)
async def renew(session: Session, word: WordArgument) -> Answer:
    """Hand in a new word for an order, before or after the researcher's permission has ended."""
    said = read_json(word, researcher_checks.Written)
    done = await client.renew(session, said.word)
    value = {"order": said.order.hex(), "until_ms": said.until_ms, **committed(done)}
    return Answer(value, f"order {said.order.hex()}: the researcher is permitted until {when(said.until_ms)}")


@app.command("decide", epilog=example("consilium datasets decide 9f3e… --no --node demo/node-0"))
@signed(by=institution)
async def decide(
    session: Session,
    order: OrderArgument,
    allow: Annotated[bool, option("--yes/--no", "What this institution says.")],
) -> Answer:
    """Say yes or no to an order about which the terms leave it to a person. With a no the buyer has the money back."""
    done = await client.decide(session, order, allow)
    told = "it is to be delivered" if allow else "its money is back"
    return Answer({"order": order.hex(), "allow": allow, **committed(done)}, f"order {order.hex()}: {told}")


@app.command(
    "deliver",
    epilog=example(
        "consilium datasets deliver 9f3e… data.csv --leave-out --out delivery.sealed --node demo/node-0"
    ),
)
@signed(by=institution)
async def deliver(
    session: Session,
    order: OrderArgument,
    data: Annotated[Path, argument("DATA", "A CSV file with the offered fields, and a column `patient`.")],
    out: options.OutFile,
    leave_out: Annotated[
        bool, option("--leave-out", "Deliver without those who do not let their data be used.")
    ] = False,
    sensitive: Annotated[
        bool, option("--sensitive", "The data have something of the sensitive classes: ask for all.")
    ] = False,
) -> Answer:
    """Deliver data: the ledger is asked for each patient whether they may be used now.

    The file is sealed to the institution that ordered. It has no patient's id, and other names and another order of its
    rows every time.
    """
    rows = delivery.read_table(read_given(data, delivery.DATA_BYTES_MAX), identity_id)
    parcel = await client.deliver(
        session, order, rows, leave_out=leave_out, whole=sensitive, keep=partial(write_new, out)
    )
    left_out = {one.hex(): basis for one, basis in parcel.left_out.items()}
    value = {"order": order.hex(), "people": parcel.people, "left_out": left_out, "file": str(out)}
    told = f", and {len(left_out)} are left out" if left_out else ""
    return Answer(value, f"{out}: {parcel.people} persons{told}. Give it to the institution that ordered")


@app.command(
    "accept",
    epilog=example("consilium datasets accept 9f3e… delivery.sealed --out data.csv --node demo/node-1"),
)
@signed(by=institution)
async def accept(
    session: Session,
    order: OrderArgument,
    file: Annotated[Path, argument("FILE", "What was delivered.")],
    out: options.OutFile,
) -> Answer:
    """Open what was delivered, and accept it if it is the very file, with what was offered."""
    sealed = read_given(file, delivery.SEALED_BYTES_MAX)
    await client.accept(session, order, sealed, keep=partial(write_new, out, mode=SECRET_MODE))
    return Answer({"order": order.hex(), "file": str(out)}, f"{out}: accepted")


@app.command("dispute", epilog=example("consilium datasets dispute 9f3e… --node demo/node-1"))
@signed(by=institution)
async def dispute(session: Session, order: OrderArgument) -> Answer:
    """Say that what arrived is wrong, within three days: nobody is paid until the right data came."""
    done = await client.dispute(session, order)
    return Answer(
        {"order": order.hex(), **committed(done)}, f"order {order.hex()}: to be delivered once more"
    )


@app.command("earn", epilog=example("consilium datasets earn 9f3e… --vouchers codes.txt --node demo/node-0"))
@signed(by=institution)
async def earn(
    session: Session,
    order: OrderArgument,
    vouchers: Annotated[
        Path | None,
        option(
            "--vouchers FILE",
            "Where the codes for the patients go, one a line. Whoever has a code has the money.",
            parser=free_path,
        ),
    ] = None,
) -> Answer:
    """Have the money of an order, once the buyer has accepted, or was silent for three days.

    The patients' share becomes vouchers of the same sum. Hand them out in any order: nobody can tell whose is whose.
    """
    offer = (await queries.order(session, order)).offer
    currency, kept = offer.currency, list[str]()
    if offer.share and vouchers is None:
        raise Refused("cli.bad_value", "the patients have a share: say with --vouchers where its codes go")

    def keep(codes: Sequence[str]) -> None:
        kept.extend(codes)
        if vouchers is not None:
            write_over(vouchers, "".join(f"{code}\n" for code in kept).encode(), SECRET_MODE)

    done = await client.earn(session, order, keep=keep)
    if currency is None:
        return Answer(
            {"order": order.hex(), "own": None, "vouchers": 0},
            f"order {order.hex()} is done: it had no price",
        )
    own, each = [await queries.written(session, currency, units) for units in (done.own, done.each)]
    value = {"order": order.hex(), "own": own, "each": each, "vouchers": len(done.vouchers)}
    told = f"; {len(done.vouchers)} vouchers of {each} are in {vouchers}" if done.vouchers else ""
    return Answer(value, f"{own} for this institution{told}")


@app.command("take-back", epilog=example("consilium datasets take-back 9f3e… --node demo/node-1"))
@signed(by=institution)
async def take_back(session: Session, order: OrderArgument) -> Answer:
    """Have the money of an order back for which nothing came in time."""
    currency = (await queries.order(session, order)).offer.currency
    back = await queries.written(session, currency, await client.take_back(session, order))
    return Answer({"order": order.hex(), "returned": back}, f"{back} came back")


@app.command("rate", epilog=example("consilium datasets rate 5b0c… 4 --node demo/node-1"))
@signed(by=institution)
async def rate(
    session: Session,
    offer: OfferArgument,
    stars: Annotated[int, argument("STARS", "5 is best.", min=1, max=contract.STARS_MAX)],
) -> Answer:
    """Say for everybody what data are worth that were delivered to this institution. It does so once."""
    done = await client.rate(session, offer, stars)
    return Answer(
        {"offer": offer.hex(), "stars": stars, **committed(done)}, f"{stars} stars for offer {offer.hex()}"
    )
