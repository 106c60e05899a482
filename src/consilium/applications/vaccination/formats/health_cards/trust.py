"""The trust list: the issuers whose cards are accepted, with their public keys and revocation lists.

A verifier takes keys only from this list, and never opens an address that a card names. The file has the format of
the VCI directory's snapshot: `{"issuerInfo": [{"issuer": {"iss": …, "name": …}, "keys": […], "crls": […]}]}`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
from joserfc.errors import JoseError
from joserfc.jwk import ECKey

from consilium.applications.vaccination.errors import BAD_TRUST_LIST
from consilium.client import read_given
from consilium.formats import text_files

FILE_BYTES_MAX: Final = 32 * 1024 * 1024
ANY_ISSUER: Final = "*"
"""The placeholder issuer address for a key set that was loaded without naming its issuer."""
PATH_VARIABLE: Final = "CONSILIUM_CARD_TRUST_LIST"

ISSUER: Final = re.compile(
    r"(?:https://[^\s?#/]+|http://(?:localhost|127\.0\.0\.1|\[::1\])(?::[0-9]+)?)(?:/[^\s?#]*[^\s?#/])?"
)
"""An issuer's address. The specification requires HTTPS, and a demo on this computer is the only exception."""
_FILE_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,100}")
_ENTRY: Final = re.compile(r"[A-Za-z0-9_-]+(?:\.[0-9]{1,16}(?:\.[0-9]{1,9})?)?")


class RevocationList(msgspec.Struct, frozen=True):
    """The revoked cards of one key. An entry is a `rid`, and `rid.TIME` revokes only cards issued before that time."""

    kid: str
    method: str
    ctr: int
    rids: list[str]

    def revokes(self, rid: str, issued_s: float) -> bool:
        """Return whether the list revokes a card."""
        entries = (entry.partition(".") for entry in self.rids if entry.startswith(rid))
        return any(
            revoked_rid == rid and (not revoked_at or issued_s < float(revoked_at))
            for revoked_rid, _, revoked_at in entries
        )


class PublicKey(msgspec.Struct, frozen=True):
    """A P-256 signing key. `crl_version` is the version of its revocation list, if it has one."""

    kid: str
    x: str
    y: str
    crl_version: int | None = msgspec.field(default=None, name="crlVersion")

    def jwk(self) -> dict[str, Any]:
        """Return the key as a member of a JSON Web Key Set."""
        version_field = {} if self.crl_version is None else {"crlVersion": self.crl_version}
        constant_fields = {"kty": "EC", "use": "sig", "alg": "ES256", "crv": "P-256"}
        return {**constant_fields, "kid": self.kid, "x": self.x, "y": self.y, **version_field}

    def to_ec_key(self) -> ECKey:
        """Return the key as an `ECKey` that can verify signatures."""
        return ECKey.import_key({"kty": "EC", "crv": "P-256", "x": self.x, "y": self.y})


class Issuer(msgspec.Struct, frozen=True):
    """A trusted issuer."""

    iss: str
    name: str
    keys: list[PublicKey]
    crls: list[RevocationList]


TrustList = dict[str, Issuer]
"""The trusted issuers by address."""


def load(path: Path, iss: str | None = None, name: str = "", crls: Sequence[Path] = ()) -> TrustList:
    """Read a directory snapshot, or the JSON Web Key Set of the issuer `iss`.

    A key set's revocation lists are the files in `crls`, and `crl/KID.json` in its folder, where issuers publish them.

    Raises:
        Refused: `vaccination.bad_trust_list` or `cli.unreadable`.
    """
    content = _read(path)
    if "issuerInfo" in content:
        if iss is not None or name or crls:
            raise BAD_TRUST_LIST(f"{path} already names its issuers and contains their revocation lists")
        return _parse_snapshot(content["issuerInfo"])
    if iss is not None and not ISSUER.fullmatch(iss):
        raise BAD_TRUST_LIST(f"the issuer {iss[:200]!r} must begin with https:// and must not end with /")
    keys = _parse_keys(content.get("keys"), str(path))
    if not keys:
        raise BAD_TRUST_LIST(f"{path} contains no ES256 signing key")
    published_crl_paths = (
        path.parent / "crl" / f"{key.kid}.json" for key in keys if _FILE_NAME.fullmatch(key.kid)
    )
    revocation_lists = [
        _revocation_list(_read(crl_path), str(crl_path))
        for crl_path in (*filter(Path.is_file, published_crl_paths), *crls)
    ]
    if unknown_kids := {crl.kid for crl in revocation_lists} - {key.kid for key in keys}:
        raise BAD_TRUST_LIST(f"a revocation list is for the key {min(unknown_kids)[:60]}, which {path} lacks")
    return {iss or ANY_ISSUER: Issuer(iss or ANY_ISSUER, name, keys, _newest_per_key(revocation_lists))}


def _parse_snapshot(issuer_infos: object) -> TrustList:
    issuers: TrustList = {}
    for index, issuer_info in enumerate(_convert(issuer_infos, list[dict[str, Any]], "issuerInfo")):
        location = f"issuerInfo[{index}]"
        issuer_fields = _convert(issuer_info.get("issuer"), dict[str, Any], f"{location}.issuer")
        iss = _convert(issuer_fields.get("iss"), str, f"{location}.issuer.iss")
        if iss == ANY_ISSUER:
            raise BAD_TRUST_LIST(f"{location}.issuer.iss is not an address")
        name = _convert(issuer_fields.get("name", ""), str, f"{location}.issuer.name")
        raw_crls = _convert(issuer_info.get("crls") or [], list[Any], f"{location}.crls")
        revocation_lists = [_revocation_list(raw_crl, f"{location}.crls") for raw_crl in raw_crls]
        existing_issuer = issuers.get(iss, Issuer(iss, name, [], []))
        keys = [*existing_issuer.keys, *_parse_keys(issuer_info.get("keys") or [], location)]
        issuers[iss] = Issuer(
            iss, existing_issuer.name, keys, _newest_per_key([*existing_issuer.crls, *revocation_lists])
        )
    return issuers


def _parse_keys(jwks: object, location: str) -> list[PublicKey]:
    """Return the ES256 signing keys of a key set, which may also hold keys for other purposes."""
    keys = []
    for index, jwk in enumerate(_convert(jwks, list[dict[str, Any]], f"{location}: keys")):
        if "d" in jwk:
            raise BAD_TRUST_LIST(f"{location}: keys[{index}] is a private key")
        key_type = jwk.get("kty"), jwk.get("crv"), jwk.get("use", "sig"), jwk.get("alg", "ES256")
        if key_type != ("EC", "P-256", "sig", "ES256"):
            continue
        key = _convert(jwk, PublicKey, f"{location}: keys[{index}]")
        try:
            key.to_ec_key()
        except JoseError, ValueError:
            raise BAD_TRUST_LIST(f"{location}: keys[{index}] is not a point on the curve P-256") from None
        keys.append(key)
    return keys


def _revocation_list(raw_crl: object, location: str) -> RevocationList:
    crl = _convert(raw_crl, RevocationList, location)
    if invalid_rid := next((rid for rid in crl.rids if not _ENTRY.fullmatch(rid)), None):
        raise BAD_TRUST_LIST(
            f"{location}: rids contains {invalid_rid[:60]!r}, which is neither RID nor RID.TIME"
        )
    return crl


def _newest_per_key(revocation_lists: Iterable[RevocationList]) -> list[RevocationList]:
    return list({crl.kid: crl for crl in sorted(revocation_lists, key=lambda crl: crl.ctr)}.values())


def _read(path: Path) -> dict[str, Any]:
    try:
        parsed_json = text_files.read_json(read_given(path, FILE_BYTES_MAX), str(path))
    except ValueError as error:
        raise BAD_TRUST_LIST(f"{path}: {error}") from None
    return _convert(parsed_json, dict[str, Any], str(path))


def _convert[T](value: object, expected_type: type[T], location: str) -> T:
    try:
        return msgspec.convert(value, expected_type, strict=False)  # Some issuers write counters as strings.
    except msgspec.ValidationError as error:
        raise BAD_TRUST_LIST(f"{location}: {error}") from None
