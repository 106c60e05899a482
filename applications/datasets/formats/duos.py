"""Data sets and purposes in the words of the Broad Institute's system (DUOS), as terms and requests.

DUOS weighs a permission and whether a company asks, and leaves whatever else is said of a purpose to a person. Data
without a permission are read as data without a restriction.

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
    """Of a data set."""
    permission = next((code for name, code in PERMISSIONS.items() if said.get(name)), "NRES")
    diseases = _diseases(said) if permission == "DS" else []
    return Terms([permission, *(["NPU"] if said.get("nonProfitUse") else [])], diseases, [], None, None)  # type: ignore[list-item]


def asked(said: Mapping[str, Any]) -> Asked:
    """Of a purpose. One that says nothing that DUOS weighs is for a person."""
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
        raise BAD_REQUEST(f"diseaseRestrictions: {str(listed)[:100]} are no codes of diseases")
    return [one for one in found if one]
