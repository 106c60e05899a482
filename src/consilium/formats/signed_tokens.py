"""Verify JSON Web Tokens that other systems sign, and import the key sets that they publish.

joserfc's defaults reject valid tokens: they allow no private header parameter, no header with a certificate chain, and
no token without a key id. Logins, clients and visas are therefore verified here.

Source: RFC 7515, sections 4 and 6; RFC 7517, sections 4.5 and 5.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from joserfc import jws, jwt
from joserfc.errors import InvalidKeyIdError, JoseError
from joserfc.jwa import JWSAlgModel
from joserfc.jwk import JWKRegistry, Key, KeySet
from joserfc.registry import HeaderParameter

INVALID: Final = (JoseError, ValueError, TypeError, KeyError, RecursionError)
"""The exceptions that a malformed token or key raises."""
_UNUSED_ADDRESSES: Final = {name: HeaderParameter(name, "str") for name in ("jku", "x5u")}
"""These headers may hold any URI. Nothing fetches them."""
_NUMBERS: Final = ("n", "e", "x", "y")


class _Registry(jws.JWSRegistry):
    max_header_length = 32_768
    max_signature_length = 2_048  # An RSA key of 8,192 bits needs 1,366 characters.

    def get_alg(self, name: str) -> JWSAlgModel:
        # The library warns that RFC 9864 deprecates this name, but the signer chooses it.
        is_allowed_eddsa = name == "EdDSA" and name in (self.allowed or ())
        return self.algorithms[name] if is_allowed_eddsa else super().get_alg(name)


def unverified(token: str) -> jws.CompactSignature:
    """Return a token's header and payload without checking its signature. Raises one of `INVALID`."""
    return jws.extract_compact(token.encode(), registry=_Registry())


def verify(token: str, keys: KeySet, algorithms: Collection[str], *, any_key_id: bool = False) -> jwt.Token:
    """Check a token's signature and return its header and claims. Raises one of `INVALID`.

    Each key with the token's key id is tried, or every key if the token names none or `any_key_id` is set.
    """
    registry = _Registry(header_registry=_UNUSED_ADDRESSES, algorithms=algorithms, strict_check_header=False)
    key_id = unverified(token).headers().get("kid")
    failure: Exception = InvalidKeyIdError(f"No key for kid: '{key_id}'")
    for key in keys:
        if any_key_id or key_id in (None, key.kid):
            try:
                return jwt.decode(token, key, registry=registry)
            except INVALID as error:
                failure = error
    raise failure


def usable_keys(documents: Iterable[Mapping[str, Any]]) -> KeySet:
    """Import the keys that this program can use, and skip the others. Raises ValueError if none is left."""
    keys: list[Key] = []
    reason = "the key set is empty"
    for document in documents:
        try:
            keys.append(JWKRegistry.import_key(_normalised(document)))
        except INVALID as error:
            reason = f"no key is usable: {error}"
    if not keys:
        raise ValueError(reason)
    return KeySet(keys)


def _normalised(document: Mapping[str, Any]) -> dict[str, Any]:
    """Drop what the library rejects but a verifier can ignore: null members, padding, and other key operations."""
    members = {name: value for name, value in document.items() if value is not None}
    members |= {name: members[name].rstrip("=") for name in _NUMBERS if isinstance(members.get(name), str)}
    if "verify" in members.get("key_ops", ()):
        members["key_ops"] = ["verify"]
    return members
