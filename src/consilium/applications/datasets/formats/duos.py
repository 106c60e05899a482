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


def terms(said: Mapping[str, Any]) -> Terms:
    """Convert a DUOS dataset description into terms of use."""
    permission = next((code for name, code in PERMISSIONS.items() if said.get(name)), "NRES")
    diseases = _diseases(said) if permission == "DS" else []
    return Terms([permission, *(["NPU"] if said.get("nonProfitUse") else [])], diseases, [], None, None)  # type: ignore[list-item]


def asked(said: Mapping[str, Any]) -> Asked:
    """Convert a DUOS research purpose. If it states nothing that DUOS evaluates, it needs manual review."""
    aims = [aim for name, aim in AIMS.items() if said.get(name)]
    topics = [topic for name, topic in TOPICS.items() if said.get(name)]
    if not aims and not topics and said.get("nonProfitUse") is None:
        topics = ["other"]
    return Asked(
        aims=aims or ["other"],
        diseases=_diseases(said),
        topics=topics,
        type=None,
        region=None,
        months=None,
        genetic=False,
        commercial=False,
        for_profit=said.get("nonProfitUse") is not True,
        agrees=[],
    )


def _diseases(said: Mapping[str, Any]) -> list[str]:
    listed = said.get("diseaseRestrictions") or []
    found = (
        [code_of(one) if isinstance(one, str) else None for one in listed]
        if isinstance(listed, list)
        else [None]
    )
    if None in found:
        raise BAD_REQUEST(f"diseaseRestrictions: {str(listed)[:100]} is not a list of disease codes")
    return [one for one in found if one]
