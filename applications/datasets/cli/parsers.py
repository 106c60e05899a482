"""What commands of data on terms take: offers, orders, and the files about them."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit.cli.inputs import identifier
from consilium.appkit.cli.signing import Made
from consilium.applications.datasets.model import ontology
from consilium.applications.datasets.model.ontology import Ontology
from consilium.client.user_files import free_path, read_given

OfferArgument = Annotated[
    bytes,
    typer.Argument(
        metavar="OFFER", parser=identifier("an offer's id"), show_default=False, help="As `offers` lists it."
    ),
]
OrderArgument = Annotated[
    bytes,
    typer.Argument(
        metavar="ORDER", parser=identifier("an order's id"), show_default=False, help="As `orders` lists it."
    ),
]
RequestArgument = Annotated[
    Path,
    typer.Argument(
        metavar="REQUEST",
        show_default=False,
        help="For what the data are wanted: a JSON file, as the README has one.",
    ),
]
IssuersOption = Annotated[
    Path,
    typer.Option(
        "--issuers", metavar="FILE", show_default=False, help="Whose visas count here, with their keys."
    ),
]
Out = Annotated[
    Path, typer.Option("--out", metavar="FILE", parser=free_path, show_default=False, help="Where it goes.")
]


def _diseases(
    diseases: Annotated[
        Path | None,
        typer.Option(
            "--diseases",
            metavar="FILE",
            show_default=False,
            help="Mondo, where the file names diseases in words and not by their codes.",
        ),
    ] = None,
) -> Ontology | None:
    return None if diseases is None else ontology.read(read_given(diseases, ontology.FILE_BYTES_MAX))


Diseases = Annotated[Ontology | None, Made(_diseases)]
WordArgument = Annotated[
    Path,
    typer.Argument(
        metavar="WORD", show_default=False, help="What the institution wrote that looked at the visas."
    ),
]
