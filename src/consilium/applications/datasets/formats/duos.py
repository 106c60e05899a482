"""Convert data use descriptions from the Broad Institute's DUOS system into terms and requests.

DUOS evaluates only the permission and whether the requester is for-profit. Any other aspect of a purpose needs
manual review. A dataset without a permission is treated as unrestricted.

Source: DataBiosphere/consent-ontology, schema version 4.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.applications.datasets.contract.duo import Aim, Asked, Code, Terms, Topic
from consilium.applications.datasets.errors import BAD_REQUEST
from consilium.applications.datasets.model.ontology import code_of

PERMISSIONS: Final[Mapping[str, Code]] = {
    "generalUse": "GRU",
    "hmbResearch": "HMB",
    "diseaseRestrictions": "DS",
    "populationOriginsAncestry": "POA",
}
AIMS: Final[Mapping[str, Aim]] = {
    "populationOriginsAncestry": "ancestry",
    "diseaseRestrictions": "disease",
    "hmbResearch": "health",
    "methodsResearch": "methods",
    "generalUse": "other",
}
TOPICS: Final[Mapping[str, Topic]] = {
    "pediatric": "children",
    "controls": "controls",
    "illegalBehavior": "crime",
    "gender": "gender",
    "psychologicalTraits": "minds",
    "notHealth": "other",
    "population": "population",
    "sexualDiseases": "sexuality",
    "stigmatizeDiseases": "stigma",
    "vulnerablePopulations": "vulnerable people",
}


def terms(data_use: Mapping[str, Any]) -> Terms:
    """Convert a DUOS dataset description into terms of use."""
    permission = next((code for name, code in PERMISSIONS.items() if data_use.get(name)), "NRES")
    diseases = _diseases(data_use) if permission == "DS" else []
    return Terms([permission, *(["NPU"] if data_use.get("nonProfitUse") else [])], diseases, [], None, None)  # type: ignore[list-item]


def request(data_use: Mapping[str, Any]) -> Asked:
    """Convert a DUOS research purpose. If it states nothing that DUOS evaluates, it needs manual review."""
    aims = [aim for name, aim in AIMS.items() if data_use.get(name)]
    topics = [topic for name, topic in TOPICS.items() if data_use.get(name)]
    if not aims and not topics and data_use.get("nonProfitUse") is None:
        topics = ["other"]
    return Asked(
        aims=aims or ["other"],
        diseases=_diseases(data_use),
        topics=topics,
        type=None,
        region=None,
        months=None,
        genetic=False,
        commercial=False,
        for_profit=data_use.get("nonProfitUse") is not True,
        agrees=[],
    )


def _diseases(data_use: Mapping[str, Any]) -> list[str]:
    restrictions = data_use.get("diseaseRestrictions") or []
    codes = (
        [code_of(restriction) if isinstance(restriction, str) else None for restriction in restrictions]
        if isinstance(restrictions, list)
        else [None]
    )
    if None in codes:
        raise BAD_REQUEST(f"diseaseRestrictions: {str(restrictions)[:100]} is not a list of disease codes")
    return [code for code in codes if code]
