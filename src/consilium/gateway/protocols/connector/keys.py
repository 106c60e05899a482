"""Create and load the connector's private key for SMART Backend Services. The key file has mode 0600."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from joserfc.errors import JoseError
from joserfc.jwk import ECKey, Key, RSAKey, import_key

from consilium.ledger.errors import Refused
from consilium.runtime.files import create_secret, read_secret

RSA_BITS_MIN: Final = 2_048
ALGORITHMS: Final = {"EC": "ES384", "RSA": "RS384"}
"""The signature algorithms that SMART specifies, by key type."""

PrivateKey = ECKey | RSAKey


def make(path: Path) -> PrivateKey:
    """Generate a P-384 key and write it to a new file. Raises Refused `config.*`, FileExistsError."""
    key = ECKey.generate_key("P-384", {"use": "sig", "alg": ALGORITHMS["EC"]}, auto_kid=True)
    create_secret(path, json.dumps(key.as_dict(private=True)))
    return key


def read(path: Path) -> PrivateKey:
    """Load a private key from a JWK, JWKS or PEM file. Raises Refused `config.*`, `following.bad_source`."""
    key_text = read_secret(path)
    try:
        key = (
            _key_from_json(json.loads(key_text))
            if key_text.startswith("{")
            else _key_from_pem(key_text.encode())
        )
    except JoseError, ValueError, TypeError, KeyError:
        raise _bad_key_error(path, "expected one private key, as JWK or PEM") from None
    if not isinstance(key, ECKey | RSAKey) or not key.is_private:
        raise _bad_key_error(path, "expected a private key, RSA or EC P-384")
    if isinstance(key, ECKey) and key.curve_name != "P-384":
        raise _bad_key_error(path, f"the key uses {key.curve_name}, but SMART's algorithm ES384 needs P-384")
    if isinstance(key, RSAKey) and key.raw_value.key_size < RSA_BITS_MIN:
        raise _bad_key_error(path, f"the RSA key has fewer than {RSA_BITS_MIN} bits")
    return key


def public_set(key: PrivateKey) -> dict[str, Any]:
    """Return the public JWKS to register at the source server."""
    key_parameters = {"use": "sig", "alg": ALGORITHMS[key.key_type]}
    return {"keys": [{**key.as_dict(private=False), **key_parameters}]}


def _key_from_json(key_json: dict[str, Any]) -> Key:
    """Import a JWK, or the only private key of a JWKS."""
    (private_jwk,) = [jwk for jwk in key_json["keys"] if "d" in jwk] if "keys" in key_json else [key_json]
    return import_key(private_jwk)


def _key_from_pem(raw: bytes) -> Key:
    private_key = load_pem_private_key(raw, None)
    return import_key(raw, "RSA" if isinstance(private_key, RSAPrivateKey) else "EC")


def _bad_key_error(path: Path, reason: str) -> Refused:
    return Refused("following.bad_source", f"{path}: {reason}")
