"""Verify health cards against a trust list, and describe their content."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final, Literal

from consilium.applications.vaccination.formats.health_cards import inputs, jws, trust
from consilium.applications.vaccination.model import vaccines
from consilium.formats import dates
from consilium.ledger.api import Refused

CLOCK_SKEW_S: Final = 300
NOT_VERIFIED: Final = "the signature was NOT verified, because no trust list was given"

Status = Literal[
    "valid",
    "not-verified",
    "malformed",
    "untrusted",
    "bad-signature",
    "revoked",
    "revocation-unknown",
    "expired",
    "not-yet-valid",
]


def describe(presented: inputs.Presented, issuers: trust.TrustList | None, now_s: float) -> dict[str, Any]:
    """Describe an input as JSON. If `issuers` is None, the result says that no signature was verified."""
    if (link := presented.link) is not None:
        return {
            "link": {"url": link.url, "flag": link.flag, "label": link.label, "exp": link.exp},
            "note": "Consilium does not open links. Download the link's file, and pass both to "
            "`consilium vaccination verify FILE --link LINK`.",
        }
    if (resource := presented.resource) is not None:
        bundle = resource if resource["resourceType"] == "Bundle" else {"entry": [{"resource": resource}]}
        return {
            "content": {**summarise(bundle), "fhir": resource},
            "note": "The file is not signed, so nothing shows who wrote it.",
        }
    return {"cards": [verify(card, issuers, now_s) for card in presented.cards]}


def verify(compact_jws: str, issuers: trust.TrustList | None, now_s: float) -> dict[str, Any]:
    """Verify one JWS. Accept a card only if the result's `status` is `valid`; otherwise `reason` explains the problem.

    If a trust list is given and the signature does not verify, the result omits the card's content.
    """
    try:
        card = jws.decode(compact_jws)
    except Refused as error:
        return _result("malformed", error.detail)
    if issuers is None:
        return _result("not-verified", NOT_VERIFIED, signature="not verified", **_content(card))
    claimed_signer = {"iss": card.iss, "kid": card.kid}
    issuer = issuers.get(card.iss) or issuers.get(trust.ANY_ISSUER)
    if issuer is None:
        return _result("untrusted", "the issuer is not on the trust list", **claimed_signer)
    key = next((public_key for public_key in issuer.keys if public_key.kid == card.kid), None)
    if key is None:
        return _result("untrusted", "the issuer has no key with this kid on the trust list", **claimed_signer)
    if not jws.is_signed_by(card, key.to_ec_key()):
        return _result("bad-signature", "the signature does not verify", **claimed_signer)
    is_revoked = _is_revoked(card, key, issuer)
    status, reason = _card_status(card, is_revoked, now_s)
    return _result(
        status, reason, signature="valid", issuer=issuer.name, revoked=is_revoked, **_content(card)
    )


def summarise(bundle: dict[str, Any]) -> dict[str, Any]:
    """Return a bundle's patient, the number of resources of each type, and its doses."""
    resources = [_object(bundle_entry.get("resource")) for bundle_entry in _objects(bundle.get("entry"))]
    patients = [resource for resource in resources if resource.get("resourceType") == "Patient"]
    counts_by_type = Counter(_text(resource.get("resourceType")) for resource in resources if resource)
    return {
        "patient": _patient(patients[0]) if len(patients) == 1 else None,
        "resources": dict(sorted(counts_by_type.items())),
        "doses": [
            _dose(resource) for resource in resources if resource.get("resourceType") == "Immunization"
        ],
    }


def _result(status: Status, reason: str, **details: Any) -> dict[str, Any]:
    return {"status": status, "reason": reason, **details}


def _is_revoked(card: jws.Card, key: trust.PublicKey, issuer: trust.Issuer) -> bool | None:
    """Return whether the card is revoked, or None if the trust list lacks the key's current revocation list."""
    crl = next((revocation_list for revocation_list in issuer.crls if revocation_list.kid == key.kid), None)
    if crl is not None and crl.method != "rid":
        return None
    if card.rid is None:
        return False
    if crl is not None and crl.revokes(card.rid, card.nbf):
        return True
    if key.crl_version is not None and (crl is None or crl.ctr < key.crl_version):
        return None
    return False


def _card_status(card: jws.Card, is_revoked: bool | None, now_s: float) -> tuple[Status, str]:
    if is_revoked:
        return "revoked", "the issuer has revoked the card"
    if card.exp is not None and card.exp < now_s:
        return "expired", f"the card expired on {dates.day_of(int(card.exp * 1000))}"
    if card.nbf > now_s + CLOCK_SKEW_S:
        return "not-yet-valid", f"the card is not valid before {dates.day_of(int(card.nbf * 1000))}"
    if is_revoked is None:
        return "revocation-unknown", "the trust list lacks a current, supported revocation list for this key"
    return "valid", ""


def _content(card: jws.Card) -> dict[str, Any]:
    claims = {"iss": card.iss, "kid": card.kid, "nbf": card.nbf, "exp": card.exp, "rid": card.rid}
    return {**claims, "types": list(card.types), **summarise(card.bundle), "fhir": card.bundle}


def _patient(patient: dict[str, Any]) -> dict[str, Any]:
    names = _objects(patient.get("name"))
    name = next(
        (human_name for human_name in names if human_name.get("use") == "official"), names[0] if names else {}
    )
    given = name.get("given")
    given = (
        [given_name for given_name in given if isinstance(given_name, str)] if isinstance(given, list) else []
    )
    family = _text(name.get("family"))
    return {
        "name": " ".join(filter(None, (*given, family))) or _text(name.get("text")),
        "family": family,
        "given": given,
        "born": _text(patient.get("birthDate")),
    }


def _dose(immunization: dict[str, Any]) -> dict[str, Any]:
    coding = next(iter(_objects(_object(immunization.get("vaccineCode")).get("coding"))), {})
    system, code = _text(coding.get("system")), _text(coding.get("code"))
    system_name = vaccines.ALIASES.get(system)
    performers = (
        _object(performer.get("actor")).get("display")
        for performer in _objects(immunization.get("performer"))
    )
    return {
        "system": system,
        "code": code,
        "against": list(vaccines.against(vaccines.Code(system_name, code))) if system_name else [],
        "date": _text(immunization.get("occurrenceDateTime") or immunization.get("occurrenceString")),
        "lot": _text(immunization.get("lotNumber")),
        "status": _text(immunization.get("status")),
        "subpotent": immunization.get("isSubpotent") is True,
        "performer": ", ".join(filter(None, map(_text, performers))),
    }


def _text(value: object) -> str:
    return value if isinstance(value, str) else ""


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _objects(value: object) -> list[dict[str, Any]]:
    return [element for element in value if isinstance(element, dict)] if isinstance(value, list) else []
