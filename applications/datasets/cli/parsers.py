"""What commands of data on terms take: offers, orders, and the files about them."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import Made, argument, identifier, option
from consilium.applications.datasets.model import ontology
from consilium.applications.datasets.model.ontology import Ontology
from consilium.client import read_given

OfferArgument = Annotated[
    bytes, argument("OFFER", "As `offers` lists it.", parser=identifier("an offer's id"))
]
OrderArgument = Annotated[
    bytes, argument("ORDER", "As `orders` lists it.", parser=identifier("an order's id"))
]
RequestArgument = Annotated[
    Path, argument("REQUEST", "For what the data are wanted: a JSON file, as the README has one.")
]
IssuersOption = Annotated[Path, option("--issuers FILE", "Whose visas count here, with their keys.")]


def _diseases(
    diseases: Annotated[
        Path | None,
        option("--diseases FILE", "Mondo, where the file names diseases in words and not by their codes."),
    ] = None,
) -> Ontology | None:
    return None if diseases is None else ontology.read(read_given(diseases, ontology.FILE_BYTES_MAX))


Diseases = Annotated[Ontology | None, Made(_diseases)]
WordArgument = Annotated[Path, argument("WORD", "What the institution wrote that looked at the visas.")]
