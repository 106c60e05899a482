"""Another issuer of health cards, built from the specification without the application's own code."""

from __future__ import annotations

import json
import zlib
from base64 import urlsafe_b64encode
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils

ISS = "https://issuer.example/cards"
ISSUED_S = 1_700_000_000


def base64url(raw: bytes) -> str:
    return urlsafe_b64encode(raw).decode().rstrip("=")


def deflate(raw: bytes) -> bytes:
    return zlib.compress(raw, wbits=-15)


def numeric(jws: str) -> str:
    return "".join(f"{ord(one) - 45:02}" for one in jws)


def claims(rid: str | None = None, family: str = "Okafor", **changes: Any) -> dict[str, Any]:
    patient = {
        "resourceType": "Patient",
        "name": [{"family": family, "given": ["Chidi"]}],
        "birthDate": "1970-05-06",
    }
    dose = {
        "resourceType": "Immunization",
        "status": "completed",
        "vaccineCode": {"coding": [{"system": "http://hl7.org/fhir/sid/cvx", "code": "207"}]},
        "patient": {"reference": "resource:0"},
        "occurrenceDateTime": "2023-10-01",
        "lotNumber": "M42",
    }
    entries = [{"fullUrl": f"resource:{at}", "resource": one} for at, one in enumerate((patient, dose))]
    bundle = {"resourceType": "Bundle", "type": "collection", "entry": entries}
    credential = {
        "type": ["https://smarthealth.cards#health-card"],
        "credentialSubject": {"fhirVersion": "4.0.1", "fhirBundle": bundle},
        **({"rid": rid} if rid else {}),
    }
    return {"iss": ISS, "nbf": ISSUED_S, "vc": credential, **changes}


class OtherIssuer:
    kid = "key-1"

    def __init__(self) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())

    def jwk(self, **changes: Any) -> dict[str, Any]:
        point = self._key.public_key().public_numbers()
        x, y = (base64url(one.to_bytes(32)) for one in (point.x, point.y))
        return {
            "kty": "EC",
            "use": "sig",
            "alg": "ES256",
            "crv": "P-256",
            "kid": self.kid,
            "x": x,
            "y": y,
            **changes,
        }

    def sign(self, payload: dict[str, Any] | bytes, **header: Any) -> str:
        compressed = payload if isinstance(payload, bytes) else deflate(json.dumps(payload).encode())
        fields = {"zip": "DEF", "alg": "ES256", "kid": self.kid, **header}
        signed = f"{base64url(json.dumps(fields).encode())}.{base64url(compressed)}"
        r, s = utils.decode_dss_signature(self._key.sign(signed.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{signed}.{base64url(r.to_bytes(32) + s.to_bytes(32))}"

    def write_trust_list(self, path: Path, *rids: str, crl_version: int = 1) -> Path:
        entry = {
            "issuer": {"iss": ISS, "name": "Lakeside Pharmacy"},
            "keys": [{"kty": "RSA", "kid": "other"}, self.jwk(crlVersion=crl_version)],
            "crls": [{"kid": self.kid, "method": "rid", "ctr": 1, "rids": list(rids)}],
        }
        path.write_text(json.dumps({"issuerInfo": [entry]}))
        return path
