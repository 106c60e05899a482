"""Check that the payer whom a document names is the institution that signs or receives it."""

from __future__ import annotations

from consilium.appkit import naming
from consilium.applications.claims.contract import NOT_THE_PAYER
from consilium.applications.claims.formats.fhir_parties import INSTITUTION, NamedPayer, payer_in
from consilium.applications.claims.model.documents import Bill, Cover, Reply
from consilium.client import Session, institutions_of
from consilium.formats import strict


class PayerCheck:
    """Compares documents with the network's institutions, by id and by the names that the running command knows."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._institutions: list[bytes] | None = None

    async def require(self, document: Bill | Cover | Reply, payer: bytes) -> None:
        """Raise Refused `claims.not_the_payer` if the document names another institution instead of `payer`."""
        named = payer_in(document)
        if not (named.identifiers or named.names) or _names(named, payer):
            return
        if self._institutions is None:
            self._institutions = await institutions_of(self._session.rpc)
        others = [one.hex() for one in self._institutions if _names(named, one)]
        others += [one.rpartition("|")[2] for one in document.payer if one.startswith(f"{INSTITUTION}|")]
        if others:
            raise NOT_THE_PAYER(f"the document names {others[0]} as the payer, not {payer.hex()}")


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
