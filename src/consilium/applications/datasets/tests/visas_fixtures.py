"""Fixtures and sample data that `test_visas.py` shares with other test modules."""

from __future__ import annotations

from typing import Any

from joserfc import jwt
from joserfc.jwk import ECKey, RSAKey

from consilium.applications.datasets.model import visas

NOW_S = 1_800_000_000
DAY_S = 86_400
ISSUER = "https://login.example"
RSA, EC = RSAKey.generate_key(2048, {"kid": "r"}), ECKey.generate_key("P-256", {"kid": "e"})
PUBLIC = [one.as_dict(private=False) for one in (RSA, EC)]


def token(key: Any = RSA, alg: str = "RS256", **claims: Any) -> str:
    said = {"type": "ResearcherStatus", "value": "v", "source": "https://uni.example", "by": "so"}
    said |= {"asserted": claims.pop("asserted", NOW_S - DAY_S)}
    body = {"iss": ISSUER, "sub": "r-101", "iat": NOW_S, "exp": NOW_S + DAY_S, visas.VISA: said, **claims}
    return jwt.encode(
        {"alg": alg, "kid": key.kid, "jku": "https://evil.example"}, body, key, algorithms=[alg]
    )
