"""The `consilium datasets` commands that publish offers and check requests against their terms of use."""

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
from consilium.applications.datasets.client import queries
from consilium.applications.datasets.client.queries import ListedOffer
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import delivery, ontology
from consilium.client import Session, read_given

app = group()


@app.command("offers", epilog=example("consilium datasets offers --node demo/node-1"))
@unsigned
async def offers(
    session: Session,
    owner: Annotated[
        bytes | None, argument("WHO", "The provider.", parser=identity_id, show_default="all institutions")
    ] = None,
) -> Answer:
    """List the data that institutions offer, with their terms."""
    listed_offers = await client.offers(session, owner)
    return output.offers(
        listed_offers, [await _format_price(session, listed_offer) for listed_offer in listed_offers]
    )


@app.command("show", epilog=example("consilium datasets show 5b0c… --node demo/node-1"))
@unsigned
async def show(session: Session, offer: OfferArgument) -> Answer:
    """Show an offer: its data, its terms of use and the institutions that verify researchers' visas."""
    listed_offer = await queries.offer(session, offer)
    return output.offer(listed_offer, await _format_price(session, listed_offer))


@app.command("ask", epilog=example("consilium datasets ask 5b0c… request.json --node demo/node-1"))
@unsigned
async def ask(
    session: Session, offer: OfferArgument, request: RequestArgument, diseases: Diseases = None
) -> Answer:
    """Check a request against an offer's terms of use without placing an order.

    The result is allowed, denied (with the Data Use Ontology code) or manual review. This check trusts the
    request's claims about approved users, institutions, projects and ethics approval.
    """
    data_request = documents.read_request(read_given(request, documents.FILE_BYTES_MAX), diseases)
    listed_offer = await queries.offer(session, offer)
    decision = await client.judge(session, listed_offer, data_request.asked, data_request.claimed)
    json_output = {
        "verdict": decision.verdict,
        "code": decision.code,
        "why": decision.why,
        "duties": list(decision.duties),
    }
    return Answer(json_output, output.verdict(decision, listed_offer.offered.offer.terms))


@app.command(
    "place", epilog=example("consilium datasets place mondo.obo --below MONDO:0004992 --node demo/node-0")
)
@signed(by=institution)
async def place(
    session: Session,
    file: Annotated[Path, argument("FILE", "The Mondo disease ontology, or a table of diseases.")],
    below: Annotated[
        list[str] | None,
        option(
            "--below DISEASE",
            "Load only this disease and its subtypes. Repeatable.",
            show_default="every disease in the file",
        ),
    ] = None,
) -> Answer:
    """Load a disease hierarchy into the ledger so that disease-specific terms can be evaluated.

    For example, terms for cancer allow melanoma research once this institution has loaded melanoma. A request about
    a disease that is not loaded needs manual review.
    """
    disease_ontology = ontology.read(read_given(file, ontology.FILE_BYTES_MAX))
    hierarchy_entries = disease_ontology.lines([disease_ontology.code(disease) for disease in below or ()])
    transactions = await client.place(session, hierarchy_entries)
    return Answer(
        {"diseases": len(hierarchy_entries), **committed(transactions[-1])},
        f"Loaded {len(hierarchy_entries)} diseases",
    )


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
    file: Annotated[
        Path, argument("FILE", "A JSON file that describes the offer. The README has an example.")
    ],
    until: options.Until,
    again: Annotated[
        bytes | None,
        option(
            "--again OFFER",
            "Update this offer's terms or price. Existing orders keep the old ones.",
            parser=identifier("an offer's id"),
        ),
    ] = None,
    checker: Annotated[
        list[str] | None,
        option(
            "--checker WHO",
            "An institution that may verify researchers' visas. Repeatable.",
            autocompletion=completion.names,
            show_default="this institution",
        ),
    ] = None,
    data: Annotated[
        Path | None, option("--data FILE", "The data file on offer, if it already exists.")
    ] = None,
    diseases: Diseases = None,
) -> Answer:
    """Offer a dataset under terms of use that every node enforces."""
    description = documents.read_offer(read_given(file, documents.FILE_BYTES_MAX), diseases)
    listed_offer = await client.offer(
        session,
        description,
        until,
        identifier=again,
        checkers=[identity_id(checker_name) for checker_name in checker or ()],
        content=None if data is None else read_given(data, delivery.DATA_BYTES_MAX),
    )
    lines = (
        f"offer {listed_offer.id.hex()} is valid until {when(until)}",
        f"The price is {await _format_price(session, listed_offer)}, and the patients get {description.share}%.",
        *output.terms(description.terms),
    )
    return Answer(
        {"offer": listed_offer.id.hex(), "until_ms": until},
        "\n".join(lines),
    )


async def _format_price(session: Session, listed_offer: ListedOffer) -> str:
    return await queries.format_amount(
        session, listed_offer.offered.offer.currency, listed_offer.offered.offer.price
    )
