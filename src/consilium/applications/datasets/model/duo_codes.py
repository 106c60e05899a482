"""Look up GA4GH Data Use Ontology codes by shorthand, id or label.

Source: EBISPOT/DUO, release 2021-02-23, CC-BY-4.0.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from consilium.applications.datasets.contract.duo import CODES
from consilium.applications.datasets.errors import BAD_OFFER

PUBLISHED: Final[Mapping[str, tuple[str, str]]] = {
    "CC": ("DUO:0000043", "clinical care use"),
    "COL": ("DUO:0000020", "collaboration required"),
    "DS": ("DUO:0000007", "disease specific research"),
    "GRU": ("DUO:0000042", "general research use"),
    "GS": ("DUO:0000022", "geographical restriction"),
    "GSO": ("DUO:0000016", "genetic studies only"),
    "HMB": ("DUO:0000006", "health or medical or biomedical research"),
    "IRB": ("DUO:0000021", "ethics approval required"),
    "IS": ("DUO:0000028", "institution specific restriction"),
    "MOR": ("DUO:0000024", "publication moratorium"),
    "NCU": ("DUO:0000046", "non-commercial use only"),
    "NMDS": ("DUO:0000015", "no general methods research"),
    "NPOA": ("DUO:0000044", "population origins or ancestry research prohibited"),
    "NPU": ("DUO:0000045", "not for profit organisation use only"),
    "NPUNCU": ("DUO:0000018", "not for profit, non commercial use only"),
    "NRES": ("DUO:0000004", "no restriction"),
    "POA": ("DUO:0000011", "population origins or ancestry research only"),
    "PS": ("DUO:0000027", "project specific restriction"),
    "PUB": ("DUO:0000019", "publication required"),
    "RS": ("DUO:0000012", "research specific restrictions"),
    "RTN": ("DUO:0000029", "return to database or resource"),
    "TS": ("DUO:0000025", "time limit on use"),
    "US": ("DUO:0000026", "user specific restriction"),
}
"""The ontology id and label of each code."""

_BY_NAME: Final = {
    name.casefold(): code
    for code, (ontology_id, label) in PUBLISHED.items()
    for name in (code, ontology_id, label)
}
_ID: Final = re.compile(r"(?:.*[/#])?DUO[_:](\d{7})", re.IGNORECASE)


def code(text: str) -> str:
    """Return the code for a shorthand, id, URL or label. Raises `datasets.bad_offer` if it is unknown."""
    normalised_text = " ".join(text.split())
    id_match = _ID.fullmatch(normalised_text)
    duo_code = _BY_NAME.get(f"duo:{id_match[1]}" if id_match else normalised_text.casefold())
    if duo_code is None:
        raise BAD_OFFER(
            f"{normalised_text[:64]!r} is not a Data Use Ontology code: use one of {', '.join(sorted(CODES))}"
        )
    return duo_code
