"""The trust list: the issuers whose cards are accepted, with their public keys and revocation lists.

A verifier takes keys only from this list, and never opens an address that a card names. The file has the format of
the VCI directory's snapshot: `{"issuerInfo": [{"issuer": {"iss": …, "name": …}, "keys": […], "crls": […]}]}`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec
from joserfc.errors import JoseError
from joserfc.jwk import ECKey

from consilium.applications.vaccination.errors import BAD_TRUST_LIST
from consilium.client import read_given
from consilium.formats import text_files

FILE_BYTES_MAX: Final = 32 * 1024 * 1024
ANY_ISSUER: Final = "*"
"""The address of a key set that was given without its issuer."""
PATH_VARIABLE: Final = "CONSILIUM_CARD_TRUST_LIST"

ISSUER: Final = re.compile(
    r"(?:https://[^\s?#/]+|http://(?:localhost|127\.0\.0\.1|\[::1\])(?::[0-9]+)?)(?:/[^\s?#]*[^\s?#/])?"
)
"""An issuer's address. The specification requires HTTPS, and a demo on this computer is the only exception."""
_FILE_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,100}")
_ENTRY: Final = re.compile(r"[A-Za-z0-9_-]+(?:\.[0-9]{1,16}(?:\.[0-9]{1,9})?)?")
_T = TypeVar("_T")


class RevocationList(msgspec.Struct, frozen=True):
    """The revoked cards of one key. An entry is a `rid`, and `rid.TIME` revokes only cards issued before that time."""

    kid: str
    method: str
    ctr: int
    rids: list[str]

    def revokes(self, rid: str, issued_s: float) -> bool:
        """Return whether the list revokes a card."""
        entries = (entry.partition(".") for entry in self.rids if entry.startswith(rid))
        return any(listed == rid and (not time or issued_s < float(time)) for listed, _, time in entries)


class PublicKey(msgspec.Struct, frozen=True):
    """A P-256 signing key. `crl_version` is the version of its revocation list, if it has one."""

    kid: str
    x: str
    y: str
    crl_version: int | None = msgspec.field(default=None, name="crlVersion")

    def jwk(self) -> dict[str, Any]:
        """Return the key as a member of a JSON Web Key Set."""
        version = {} if self.crl_version is None else {"crlVersion": self.crl_version}
        fixed = {"kty": "EC", "use": "sig", "alg": "ES256", "crv": "P-256"}
        return {**fixed, "kid": self.kid, "x": self.x, "y": self.y, **version}

    def imported(self) -> ECKey:
        """Return the key for verification."""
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
        return _snapshot(content["issuerInfo"])
    if iss is not None and not ISSUER.fullmatch(iss):
        raise BAD_TRUST_LIST(f"the issuer {iss[:200]!r} must begin with https:// and must not end with /")
    keys = _keys(content.get("keys"), str(path))
    if not keys:
        raise BAD_TRUST_LIST(f"{path} contains no ES256 signing key")
    beside = (path.parent / "crl" / f"{one.kid}.json" for one in keys if _FILE_NAME.fullmatch(one.kid))
    lists = [_revocation_list(_read(one), str(one)) for one in (*filter(Path.is_file, beside), *crls)]
    if unknown := {one.kid for one in lists} - {one.kid for one in keys}:
        raise BAD_TRUST_LIST(f"a revocation list is for the key {min(unknown)[:60]}, which {path} lacks")
    return {iss or ANY_ISSUER: Issuer(iss or ANY_ISSUER, name, keys, _newest(lists))}


def _snapshot(entries: object) -> TrustList:
    issuers: TrustList = {}
    for index, entry in enumerate(_convert(entries, list[dict[str, Any]], "issuerInfo")):
        where = f"issuerInfo[{index}]"
        about = _convert(entry.get("issuer"), dict[str, Any], f"{where}.issuer")
        iss = _convert(about.get("iss"), str, f"{where}.issuer.iss")
        if iss == ANY_ISSUER:
            raise BAD_TRUST_LIST(f"{where}.issuer.iss is not an address")
        name = _convert(about.get("name", ""), str, f"{where}.issuer.name")
        listed = _convert(entry.get("crls") or [], list[Any], f"{where}.crls")
        lists = [_revocation_list(one, f"{where}.crls") for one in listed]
        earlier = issuers.get(iss, Issuer(iss, name, [], []))
        keys = [*earlier.keys, *_keys(entry.get("keys") or [], where)]
        issuers[iss] = Issuer(iss, earlier.name, keys, _newest([*earlier.crls, *lists]))
    return issuers


def _keys(members: object, where: str) -> list[PublicKey]:
    """Return the ES256 signing keys of a key set, which may also hold keys for other purposes."""
    keys = []
    for index, member in enumerate(_convert(members, list[dict[str, Any]], f"{where}: keys")):
        if "d" in member:
            raise BAD_TRUST_LIST(f"{where}: keys[{index}] is a private key")
        purpose = member.get("kty"), member.get("crv"), member.get("use", "sig"), member.get("alg", "ES256")
        if purpose != ("EC", "P-256", "sig", "ES256"):
            continue
        key = _convert(member, PublicKey, f"{where}: keys[{index}]")
        try:
            key.imported()
        except (JoseError, ValueError):
            raise BAD_TRUST_LIST(f"{where}: keys[{index}] is not a point on the curve P-256") from None
        keys.append(key)
    return keys


def _revocation_list(value: object, where: str) -> RevocationList:
    found = _convert(value, RevocationList, where)
    if wrong := next((one for one in found.rids if not _ENTRY.fullmatch(one)), None):
        raise BAD_TRUST_LIST(f"{where}: rids contains {wrong[:60]!r}, which is neither RID nor RID.TIME")
    return found


def _newest(lists: Iterable[RevocationList]) -> list[RevocationList]:
    return list({one.kid: one for one in sorted(lists, key=lambda one: one.ctr)}.values())


def _read(path: Path) -> dict[str, Any]:
    try:
        value = text_files.read_json(read_given(path, FILE_BYTES_MAX), str(path))
    except ValueError as error:
        raise BAD_TRUST_LIST(f"{path}: {error}") from None
    return _convert(value, dict[str, Any], str(path))


def _convert(value: object, kind: type[_T], where: str) -> _T:
    try:
        return msgspec.convert(value, kind, strict=False)  # Some issuers write counters as strings.
    except msgspec.ValidationError as error:
        raise BAD_TRUST_LIST(f"{where}: {error}") from None
