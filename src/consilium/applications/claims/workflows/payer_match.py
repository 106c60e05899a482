"""Check that the payer whom a document names is the institution that signs or receives it."""

from __future__ import annotations

from consilium.appkit import naming
from consilium.applications.claims.contract import NOT_THE_PAYER
from consilium.applications.claims.formats.fhir_parties import INSTITUTION, NamedPayer, payer_in
from consilium.applications.claims.model.documents import Bill, Cover, Reply
from consilium.client import Session, institutions_of
from consilium.formats import strict


class PayerCheck:
    """Compares documents with the network's institutions, by id and by the names that the command or the node knows."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._institutions: dict[bytes, str] | None = None

    async def require(self, document: Bill | Cover | Reply, payer: bytes) -> None:
        """Raise Refused `claims.not_the_payer` if the document names another institution instead of `payer`."""
        named = payer_in(document)
        if not (named.identifiers or named.names) or _names(named, payer):
            return
        if self._institutions is None:
            rpc, names = self._session.rpc, await institution_names(self._session)
            self._institutions = {one: names.get(one, "") for one in await institutions_of(rpc)}
        if _names(named, payer, self._institutions.get(payer, "")):
            return
        others = [one.hex() for one, name in self._institutions.items() if _names(named, one, name)]
        others += [one.rpartition("|")[2] for one in document.payer if one.startswith(f"{INSTITUTION}|")]
        if others:
            raise NOT_THE_PAYER(f"the document names {others[0]} as the payer, not {payer.hex()}")


async def institution_names(session: Session) -> dict[bytes, str]:
    """Return the names that the session's node has for the institutions that run validators."""
    validators = (await session.rpc.status()).get("validators", [])
    return {bytes.fromhex(one["institution"]): str(one.get("name") or "") for one in validators}


def require_own_coverage(cover: Cover, institution: bytes, alias: str | None) -> None:
    """Raise Refused `claims.not_the_payer` if a coverage's payor has a name that is neither the institution's nor
    `alias`. If the payor has only an unknown identifier, note that it was not checked."""
    named = payer_in(cover)
    if _names(named, institution, alias or ""):
        return
    if named.names:
        raise NOT_THE_PAYER(
            f"Coverage.payor is {named.names[0]!r}, but {institution.hex()} would become the payer. "
            "If that is your own name, give it with --payor"
        )
    if named.identifiers:
        strict.note(
            "Coverage.payor names no institution of this network, so your institution becomes the payer."
        )


def _names(named: NamedPayer, institution: bytes, alias: str = "") -> bool:
    known = {_plain(one) for one in (institution.hex(), naming.current().called(institution), alias) if one}
    return any(_plain(one) in known for one in (*named.identifiers, *named.names))


def _plain(name: str) -> str:
    return "".join(filter(str.isalnum, name.casefold())) or name
