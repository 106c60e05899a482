"""Our key at the hospital's server: made here, kept in a file of mode 0600, and known there by its public half."""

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
"""Those that SMART names, by the key's type."""

PrivateKey = ECKey | RSAKey


def make(path: Path) -> PrivateKey:
    """A new key in a new file. Raises Refused `config.*`, FileExistsError."""
    key = ECKey.generate_key("P-384", {"use": "sig", "alg": ALGORITHMS["EC"]}, auto_kid=True)
    create_secret(path, json.dumps(key.as_dict(private=True)))
    return key


def read(path: Path) -> PrivateKey:
    """A private key: as a JWK, a set with one, or PEM. Raises Refused `config.*`, `following.bad_source`."""
    text = read_secret(path)
    try:
        key = _of_json(json.loads(text)) if text.startswith("{") else _of_pem(text.encode())
    except (JoseError, ValueError, TypeError, KeyError):
        raise _bad(path, "expected one private key, as JWK or PEM") from None
    if not isinstance(key, ECKey | RSAKey) or not key.is_private:
        raise _bad(path, "expected a private key, RSA or EC P-384")
    if isinstance(key, ECKey) and key.curve_name != "P-384":
        raise _bad(path, f"a key on {key.curve_name}; SMART's algorithm ES384 needs P-384")
    if isinstance(key, RSAKey) and key.raw_value.key_size < RSA_BITS_MIN:
        raise _bad(path, f"RSA with fewer than {RSA_BITS_MIN} bits")
    return key


def public_set(key: PrivateKey) -> dict[str, Any]:
    """What the hospital's server is to know."""
    said = {"use": "sig", "alg": ALGORITHMS[key.key_type]}
    return {"keys": [{**key.as_dict(private=False), **said}]}


def _of_json(said: dict[str, Any]) -> Key:
    """A key, or the one private key of a set."""
    (found,) = [one for one in said["keys"] if "d" in one] if "keys" in said else [said]
    return import_key(found)


def _of_pem(raw: bytes) -> Key:
    found = load_pem_private_key(raw, None)
    return import_key(raw, "RSA" if isinstance(found, RSAPrivateKey) else "EC")


def _bad(path: Path, why: str) -> Refused:
    return Refused("following.bad_source", f"{path}: {why}")
