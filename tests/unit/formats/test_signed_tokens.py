"""Tokens and key sets that RFCs 7515 and 7517 allow are accepted, and forged or unsigned tokens are not."""

import base64
import json

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consilium.formats import signed_tokens

SIGNER, OTHER = Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate()


def encoded(raw):
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()


def public_key(key, **members):
    return {"kty": "OKP", "crv": "Ed25519", "x": encoded(key.public_key().public_bytes_raw()), **members}


def token(**header):
    message = ".".join(
        encoded(json.dumps(part).encode()) for part in ({"alg": "EdDSA", **header}, {"sub": "1"})
    )
    return f"{message}.{encoded(SIGNER.sign(message.encode()))}"


def verify(encoded_token, *keys):
    return signed_tokens.verify(encoded_token, signed_tokens.usable_keys(keys), ["EdDSA"]).claims


@pytest.mark.parametrize(
    "header", [{}, {"kid": "a"}, {"kid": "a", "client_id": "app"}, {"kid": "a", "x5c": ["A" * 2_000] * 3}]
)
def test_a_valid_token_is_verified_among_keys_that_do_not_fit(header):
    unusable = [{"kty": "EC", "crv": "BP-256", "x": "AA", "y": "AA"}, {"kty": "AKP"}, {"kty": "RSA"}]
    same_id = [public_key(OTHER, kid="a"), public_key(OTHER, kid="a", use="enc")]
    assert verify(token(**header), *unusable, *same_id, public_key(SIGNER, kid="a", x5c=None)) == {"sub": "1"}


@pytest.mark.parametrize(
    ("header", "key"),
    [
        ({}, public_key(OTHER)),
        ({"kid": "b"}, public_key(SIGNER, kid="a")),
        ({}, public_key(SIGNER, use="enc")),
        ({"crit": ["lifetime"], "lifetime": 1}, public_key(SIGNER)),
        ({"alg": "none"}, public_key(SIGNER)),
        ({"jwk": public_key(SIGNER)}, public_key(OTHER)),
        ({"padding": "x" * 40_000}, public_key(SIGNER)),
    ],
)
def test_an_invalid_token_is_rejected(header, key):
    with pytest.raises(signed_tokens.INVALID):
        verify(token(**header), key)


def test_members_that_a_verifier_does_not_need_are_ignored():
    key = public_key(SIGNER, key_ops=["verify", "attest"])
    assert verify(token(jku="urn:example:keys"), {**key, "x": key["x"] + "="}) == {"sub": "1"}


def test_a_key_without_an_id_verifies_a_token_with_one_if_the_caller_allows_it():
    keys = signed_tokens.usable_keys([public_key(OTHER), public_key(SIGNER)])
    assert signed_tokens.verify(token(kid="a"), keys, ["EdDSA"], any_key_id=True).claims == {"sub": "1"}
