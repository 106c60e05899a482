"""Shared arguments and options of the `consilium datasets` commands."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import Made, argument, identifier, option
from consilium.applications.datasets.model import ontology
from consilium.applications.datasets.model.ontology import Ontology
from consilium.client import read_given

OfferArgument = Annotated[
    bytes, argument("OFFER", "An offer id, as listed by `offers`.", parser=identifier("an offer's id"))
]
OrderArgument = Annotated[
    bytes, argument("ORDER", "An order id, as listed by `orders`.", parser=identifier("an order's id"))
]
RequestArgument = Annotated[
    Path, argument("REQUEST", "A JSON file that describes the intended use. The README has an example.")
]
IssuersOption = Annotated[
    Path, option("--issuers FILE", "A file of trusted visa issuers and their public keys.")
]


def _diseases(
    diseases: Annotated[
        Path | None,
        option(
            "--diseases FILE", "The Mondo ontology. Needed if the file gives disease names instead of codes."
        ),
    ] = None,
) -> Ontology | None:
    return None if diseases is None else ontology.read(read_given(diseases, ontology.FILE_BYTES_MAX))


Diseases = Annotated[Ontology | None, Made(_diseases)]
WordArgument = Annotated[Path, argument("WORD", "The visa attestation written by `datasets check`.")]
