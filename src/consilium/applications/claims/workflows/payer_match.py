"""Check that the payer named in a document is the institution that signs or receives the document."""

from __future__ import annotations

from consilium.appkit import naming
from consilium.applications.claims.contract import NOT_THE_PAYER
from consilium.applications.claims.formats.fhir_parties import INSTITUTION, NamedPayer, payer_in
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument, ResponseDocument
from consilium.client import Session, institutions_of
from consilium.formats import strict


class PayerCheck:
    """Checks the payer in a document against the ids and known names of the network's institutions."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._institutions: dict[bytes, str] | None = None

    async def require(
        self, document: ClaimDocument | CoverageDocument | ResponseDocument, payer_id: bytes
    ) -> None:
        """Raise Refused `claims.not_the_payer` if the document names another institution instead of `payer_id`."""
        named_payer = payer_in(document)
        if not (named_payer.identifiers or named_payer.names) or _is_institution(named_payer, payer_id):
            return
        if self._institutions is None:
            rpc, names = self._session.rpc, await institution_names(self._session)
            self._institutions = {
                institution: names.get(institution, "") for institution in await institutions_of(rpc)
            }
        if _is_institution(named_payer, payer_id, self._institutions.get(payer_id, "")):
            return
        other_payers = [
            institution.hex()
            for institution, name in self._institutions.items()
            if _is_institution(named_payer, institution, name)
        ]
        other_payers += [
            reference.rpartition("|")[2]
            for reference in document.payer
            if reference.startswith(f"{INSTITUTION}|")
        ]
        if other_payers:
            raise NOT_THE_PAYER(f"the document names {other_payers[0]} as the payer, not {payer_id.hex()}")


async def institution_names(session: Session) -> dict[bytes, str]:
    """Return the names that the session's node has for the institutions that run validators."""
    validators = (await session.rpc.status()).get("validators", [])
    return {
        bytes.fromhex(validator["institution"]): str(validator.get("name") or "") for validator in validators
    }


def require_own_coverage(cover: CoverageDocument, institution: bytes, alias: str | None) -> None:
    """Check that a coverage names this institution as its payor.

    Raises Refused `claims.not_the_payer` if the payor's name is neither the institution's name nor `alias`. If the
    payor has only an unknown identifier, this adds a note that it was not checked.
    """
    named_payer = payer_in(cover)
    if _is_institution(named_payer, institution, alias or ""):
        return
    if named_payer.names:
        raise NOT_THE_PAYER(
            f"Coverage.payor is {named_payer.names[0]!r}, but {institution.hex()} would become the payer. "
            "If that is your own name, give it with --payor"
        )
    if named_payer.identifiers:
        strict.note(
            "Coverage.payor names no institution of this network, so your institution becomes the payer."
        )


def _is_institution(named_payer: NamedPayer, institution: bytes, alias: str = "") -> bool:
    known_names = {
        _normalise(name) for name in (institution.hex(), naming.current().called(institution), alias) if name
    }
    return any(_normalise(name) in known_names for name in (*named_payer.identifiers, *named_payer.names))


def _normalise(name: str) -> str:
    return "".join(filter(str.isalnum, name.casefold())) or name
