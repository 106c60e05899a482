"""Issue health cards for doses that the institution has certified."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from consilium.appkit import LazyStore
from consilium.applications.vaccination import contract
from consilium.applications.vaccination.database import cards
from consilium.applications.vaccination.database.cards import IssuedCard
from consilium.applications.vaccination.errors import BAD_ISSUER
from consilium.applications.vaccination.formats.health_cards import claims, trust
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.workflows import revocation
from consilium.client import Session


async def issue(
    session: Session,
    store: LazyStore,
    iss: str,
    doses: Sequence[Dose],
    identity: Collection[str] = claims.IDENTITY_CLAIMS,
) -> list[IssuedCard]:
    """Return cards for those of one patient's doses whose certificates are valid on the ledger.

    Raises:
        Refused: `vaccination.bad_issuer`, `rpc.*`, or `vaccination.withdrawn` if a certificate is no longer valid.
    """
    if not trust.ISSUER.fullmatch(iss):
        raise BAD_ISSUER(iss[:200])
    certified = [one for one in doses if one.state == "certified" and one.certificate and not one.is_outdated]
    if not certified:
        return []
    now_ms = session.clock_ms
    issued = await store.run(
        lambda transaction: cards.issue(transaction, iss, certified, identity, now_ms), write=True
    )
    if not await revocation.recheck(
        session, store, [one.certificate for one in certified if one.certificate]
    ):
        raise contract.WITHDRAWN("a certificate was withdrawn or corrected, so request the cards again")
    return issued
