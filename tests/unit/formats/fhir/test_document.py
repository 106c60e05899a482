"""Files of FHIR as documents: what is found, followed and taken out, and by whose words one is refused."""

from __future__ import annotations

import json
from typing import Any

import pytest

from consilium.contracts.kernel.operation import Refusal
from consilium.formats.fhir import document
from consilium.formats.fhir.document import Document, LocatedResource
from consilium.ledger.errors import Refused

BAD: Refusal = Refusal("bundle.not_json", "", "")


def read(value: Any) -> Document:
    return Document(json.dumps(value).encode(), BAD)


def bundle(*resources: dict[str, Any]) -> dict[str, Any]:
    entries = [
        {"fullUrl": f"https://a.example/{one['resourceType']}/{one['id']}", "resource": one}
        for one in resources
    ]
    return {"resourceType": "Bundle", "type": "collection", "entry": entries}


def resource(kind: str, name: str, **members: Any) -> dict[str, Any]:
    return {"resourceType": kind, "id": name, **members}


def ids(found: list[LocatedResource]) -> list[str]:
    return [one.id for one in found]


def test_require_reports_the_missing_resource_types() -> None:
    with pytest.raises(Refused, match="contains no Claim or Coverage, only Patient") as caught:
        read(resource("Patient", "p")).require("Claim", "Coverage")
    assert caught.value.code == BAD.code
    with pytest.raises(Refused, match="resourceType is missing"):
        read({"some": "json"})
    both = bundle(resource("Coverage", "c"), resource("Claim", "a"), resource("Claim", "a"))
    assert ids(read(both).require("Claim", "Coverage")) == ["a", "c"], "each once"


def test_references_resolve_by_id_full_url_version_and_containment() -> None:
    patient = resource("Patient", "p")
    inner = [resource("Organization", "o")]
    claim = resource("Claim", "a", contained=inner)
    found = read(bundle(claim, patient, resource("Claim", "b")))
    first, second = found.of("Claim")
    for named in (
        "Patient/p",
        "https://a.example/Patient/p",
        "Patient/p/_history/3",
        "https://b.example/Patient/p",
    ):
        target = found.follow({"reference": named}, first)
        assert target is not None
        assert target.value == patient
    assert found.follow({"reference": "#o"}, first) is not None
    assert found.follow({"reference": "#o"}, second) is None, "another resource's own"
    assert found.follow({"display": "Pat"}, first) is None


def test_an_excerpt_includes_referenced_resources_except_excluded_types() -> None:
    claim = resource(
        "Claim", "a", patient={"reference": "Patient/p"}, related=[{"claim": {"reference": "Claim/b"}}]
    )
    patient = resource("Patient", "p", managingOrganization={"reference": "Organization/o"})
    others = (resource("Organization", "o"), resource("Claim", "b"), resource("Patient", "q"))
    found = read(bundle(claim, patient, *others))
    wanted = found.of("Claim")[0]
    around = found.reached(wanted, {"Claim"})
    assert sorted(ids(around)) == ["o", "p"]
    taken = Document(found.excerpt(wanted, around), BAD)
    assert ids(taken.found)[1:] == ["a", *ids(around)]


def test_a_file_beyond_the_limit_is_refused_before_it_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(document, "DOCUMENT_BYTES_MAX", 10)
    with pytest.raises(Refused, match="the limit is 10"):
        read(resource("Claim", "a"))
