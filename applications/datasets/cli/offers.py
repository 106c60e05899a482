"""`consilium datasets`, what is offered, and what the terms say to a request."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    argument,
    committed,
    completion,
    example,
    group,
    identifier,
    identity_id,
    institution,
    option,
    options,
    signed,
    unsigned,
    when,
)
from consilium.applications.datasets import client
from consilium.applications.datasets.cli import output
from consilium.applications.datasets.cli.parsers import Diseases, OfferArgument, RequestArgument
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import delivery, ontology
from consilium.applications.datasets.operations import queries
from consilium.applications.datasets.operations.queries import Known
from consilium.client import Session, read_given

app = group()


@app.command("offers", epilog=example("consilium datasets offers --node demo/node-1"))
@unsigned
async def offers(
    session: Session,
    owner: Annotated[
        bytes | None, argument("WHO", "Whose.", parser=identity_id, show_default="all institutions")
    ] = None,
) -> Answer:
    """List the data that institutions offer, with their terms."""
    found = await client.offers(session, owner)
    return output.offers(found, [await _price(session, one) for one in found])


@app.command("show", epilog=example("consilium datasets show 5b0c… --node demo/node-1"))
@unsigned
async def show(session: Session, offer: OfferArgument) -> Answer:
    """Show an offer: what the data are, what they may be used for, and who looks at researchers' visas."""
    known = await queries.offer(session, offer)
    return output.offer(known, await _price(session, known))


@app.command("ask", epilog=example("consilium datasets ask 5b0c… request.json --node demo/node-1"))
@unsigned
async def ask(
    session: Session, offer: OfferArgument, request: RequestArgument, diseases: Diseases = None
) -> Answer:
    """Ask what the terms say to a request, before anybody orders: yes; no, and by which code; or a person decides.

    Approved users, institutions and projects, and an ethics committee's approval, are taken as the request names them.
    """
    wanted = documents.read_request(read_given(request, documents.FILE_BYTES_MAX), diseases)
    known = await queries.offer(session, offer)
    answer = await client.judge(session, known, wanted.asked, wanted.claimed)
    value = {"verdict": answer.verdict, "code": answer.code, "why": answer.why, "duties": list(answer.duties)}
    return Answer(value, output.verdict(answer, known.offered.offer.terms))


@app.command(
    "place", epilog=example("consilium datasets place mondo.obo --below MONDO:0004992 --node demo/node-0")
)
@signed(by=institution)
async def place(
    session: Session,
    file: Annotated[Path, argument("FILE", "Mondo, or a table of diseases.")],
    below: Annotated[
        list[str] | None,
        option(
            "--below DISEASE",
            "Only this one and what is narrower; may be given again.",
            show_default="all of the file",
        ),
    ] = None,
) -> Answer:
    """Tell the ledger which diseases are narrower than others, so that it can decide about them.

    Terms for cancer let melanoma pass once this institution has placed it. About a disease that is not placed a person
    decides.
    """
    known = ontology.read(read_given(file, ontology.FILE_BYTES_MAX))
    lines = known.lines([known.code(one) for one in below or ()])
    done = await client.place(session, lines)
    return Answer({"diseases": len(lines), **committed(done[-1])}, f"{len(lines)} diseases are placed")


@app.command(
    "offer",
    epilog=example(
        "consilium datasets offer offer.json --until 1y --node demo/node-0",
        "consilium datasets offer offer.json --until 1y --again 5b0c… --node demo/node-0",
    ),
)
@signed(by=institution)
async def offer(
    session: Session,
    file: Annotated[Path, argument("FILE", "What is offered: a JSON file, as the README has one.")],
    until: options.Until,
    again: Annotated[
        bytes | None,
        option(
            "--again OFFER",
            "Say other terms of this offer, or another price. Orders that stand keep theirs.",
            parser=identifier("an offer's id"),
        ),
    ] = None,
    checker: Annotated[
        list[str] | None,
        option(
            "--checker WHO",
            "Whose word on researchers' visas counts; may be given again.",
            autocompletion=completion.names,
            show_default="this institution",
        ),
    ] = None,
    data: Annotated[
        Path | None, option("--data FILE", "The very file that is offered, if it is there.")
    ] = None,
    diseases: Diseases = None,
) -> Answer:
    """Offer data, with terms that every node holds requests against."""
    described = documents.read_offer(read_given(file, documents.FILE_BYTES_MAX), diseases)
    known = await client.offer(
        session,
        described,
        until,
        identifier=again,
        checkers=[identity_id(one) for one in checker or ()],
        content=None if data is None else read_given(data, delivery.DATA_BYTES_MAX),
    )
    return Answer(
        {"offer": known.id.hex(), "until_ms": until}, f"offer {known.id.hex()} stands until {when(until)}"
    )


async def _price(session: Session, one: Known) -> str:
    return await queries.written(session, one.offered.offer.currency, one.offered.offer.price)
