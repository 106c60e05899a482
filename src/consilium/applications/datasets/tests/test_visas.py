"""Which visas count: signed by whom the institution trusts, and neither over nor from the future."""

from __future__ import annotations

import hmac
import json
import warnings
from base64 import urlsafe_b64encode
from typing import Any

import pytest
from joserfc import jwt
from joserfc.errors import SecurityWarning
from joserfc.jwk import RSAKey

from consilium.applications.datasets.client import queries, researcher_checks
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import visa_requirements, visas
from consilium.applications.datasets.model.visa_requirements import VisaRequirement
from consilium.applications.datasets.tests.visas_fixtures import DAY_S, EC, ISSUER, NOW_S, PUBLIC, RSA, token
from consilium.ledger.errors import Refused

TRUSTED = {ISSUER: visas.issuer(ISSUER, PUBLIC)}


def verdict(signed: str) -> str:
    (read,) = visas.read_passport(json.dumps({visas.PASSPORT: [signed]}).encode(), TRUSTED)
    return read.verdict(NOW_S)


def encoded(raw: bytes) -> str:
    return urlsafe_b64encode(raw).rstrip(b"=").decode()


def by_password(signed: bytes) -> bytes:
    return hmac.digest(RSA.as_pem(private=False), signed, "sha256")


def test_rs256_and_es256_visas_are_valid() -> None:
    assert (verdict(token()), verdict(token(EC, "ES256"))) == ("counts", "counts")


@pytest.mark.parametrize(
    ("claims", "told"),
    [
        ({"exp": NOW_S}, "no: expired"),
        ({"asserted": NOW_S + 1}, "no: asserted in the future"),
        ({"iss": "https://other.example"}, "no: its issuer is not trusted"),
    ],
)
def test_an_invalid_visa_reports_the_reason(claims: dict[str, Any], told: str) -> None:
    assert verdict(token(**claims)) == told


def test_a_forged_or_missing_signature_is_rejected() -> None:
    """Neither with another key of the same name, nor with the public key as a password."""
    other = RSAKey.generate_key(2048, {"kid": "r"})
    assert verdict(token(other)) == "no: signature"
    _, body, _ = token().split(".")
    for alg, sign in (("HS256", by_password), ("none", lambda signed: b"")):
        signed = f"{encoded(json.dumps({'alg': alg, 'kid': 'r'}).encode())}.{body}"
        assert verdict(f"{signed}.{encoded(sign(signed.encode()))}") == "no: signature"
    head, body, signature = token().split(".")
    assert verdict(f"{head}.{body}.{signature[::-1]}") == "no: signature"


def test_a_passport_parses_the_same_in_every_supported_format() -> None:
    one, other = token(), token(EC, "ES256")
    whole = jwt.encode({"alg": "RS256"}, {visas.PASSPORT: [one, other]}, RSA)
    forms_ = (json.dumps({visas.PASSPORT: [one, other]}), f"{one}\n{other}\n", whole)
    read = [visas.read_passport(text.encode("utf-16"), TRUSTED) for text in forms_]
    assert read[0] == read[1] == read[2]
    for wrong in (b"", b"{}", b"a.b.c", b"hello"):
        with pytest.raises(Refused, match="bad_passport"):
            visas.read_passport(wrong, TRUSTED)


def test_an_issuers_keys_must_be_public_and_long_enough() -> None:
    with pytest.raises(Refused, match="secret"):
        visas.issuer(ISSUER, [RSA.as_dict(private=True)])
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", SecurityWarning)
        short = [RSAKey.generate_key(1024).as_dict(private=False)]
    with pytest.raises(Refused, match="1024 bits"):
        visas.issuer(ISSUER, short)
    assert visas.issuer(ISSUER, short, short_keys=True).address == ISSUER
    for wrong in ({"issuers": []}, {"issuers": [{"issuer": ISSUER}]}, {"issuers": [{"keys": PUBLIC}]}):
        with pytest.raises(Refused, match="bad_keys"):
            visas.read_issuers(json.dumps(wrong).encode())
    said = {"issuers": [{"issuer": ISSUER, "keys": {"keys": PUBLIC}, "sources": ["https://other.example"]}]}
    known = visas.read_issuers(json.dumps(said).encode())
    (read,) = visas.read_passport(token().encode(), known)
    assert read.verdict(NOW_S) == "no: its issuer is not trusted for this source"


def test_a_conditional_visa_is_valid_only_while_its_supporting_visa_is() -> None:
    asked = {"type": "AffiliationAndRole", "value": "pattern:faculty@*"}
    grant = visas.Visa("Grant", "g", "s", "dac", 0, NOW_S + 9 * DAY_S, only_with=((asked,),))
    role = visas.Visa("AffiliationAndRole", "faculty@uni.example", "s", "so", 0, NOW_S + DAY_S)
    wanted = VisaRequirement("Grant")
    assert not wanted.is_met([grant], NOW_S)
    assert wanted.is_met([grant, role], NOW_S)
    assert not visa_requirements.is_valid(grant, [grant, role], NOW_S, 2 * DAY_S)
    read, request = (
        [visas.CheckedVisa(grant), visas.CheckedVisa(role)],
        documents.request_of({"purpose": "health"}),
    )
    assert researcher_checks.check_visas(read, request, {}, [wanted], TRUSTED, NOW_S).until_s == NOW_S + DAY_S
    assert visa_requirements.verdicts(read[:1], NOW_S) == ["no: no other visa meets its conditions"]


@pytest.mark.parametrize(
    "end", [float("inf"), float("nan"), 10**400, NOW_S * 1000, "2030-01-01"], ids=lambda one: str(one)[:12]
)
def test_a_visa_without_a_valid_expiry_time_is_rejected(end: object) -> None:
    with pytest.raises(Refused, match="no valid exp time"):
        verdict(token(exp=end))


def test_an_offer_that_requires_visas_needs_its_original_file() -> None:
    own = documents.offer_of({"codes": ["GRU"], "visas": [{"type": "ControlledAccessGrants"}]})
    leaflet = queries.parse_description(own.document)
    researcher_checks.require_own_file(own, own.terms, leaflet)
    for other in (None, documents.offer_of({"codes": ["GRU"]}), documents.offer_of({"codes": ["HMB"]})):
        with pytest.raises(Refused, match="--terms"):
            researcher_checks.require_own_file(other, own.terms, leaflet)


def test_a_malformed_policy_is_rejected() -> None:
    resources = {"data": {"views": {"all": {"roles": {"viewer": {"policies": ["bona fide"]}}}}}}
    with pytest.raises(Refused, match="is malformed"):
        visa_requirements.Policies(resources=resources).views([], NOW_S)


def test_an_approved_user_must_be_the_subject_of_a_valid_visa() -> None:
    read = visas.read_passport(token().encode(), TRUSTED)
    named = {"US": frozenset({"r-101", "r-202"})}
    own, others = [
        documents.request_of({"purpose": "health", "user": who, "ethics_approval": True})
        for who in ("r-101", "r-202")
    ]
    assert researcher_checks.check_visas(read, own, named, (), TRUSTED, NOW_S) == (
        ["IRB", "US"],
        NOW_S + DAY_S,
    )
    assert researcher_checks.check_visas(read, others, named, (), TRUSTED, NOW_S).met == ["IRB"]
    with pytest.raises(Refused, match=f"expired. The trusted issuers are {ISSUER}"):
        researcher_checks.check_visas(read, own, named, (), TRUSTED, NOW_S + DAY_S)
    with pytest.raises(Refused, match="the offer requires Grant"):
        researcher_checks.check_visas(read, own, named, [VisaRequirement("Grant")], TRUSTED, NOW_S)


def test_visas_of_two_different_people_are_rejected() -> None:
    read = visas.read_passport(f"{token()} {token(sub='r-202')}".encode(), TRUSTED)
    request = documents.request_of({"purpose": "health"})
    with pytest.raises(Refused, match="several people"):
        researcher_checks.check_visas(read, request, {}, (), TRUSTED, NOW_S)
