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
    identity_claims: Collection[str] = claims.IDENTITY_CLAIMS,
) -> list[IssuedCard]:
    """Issue health cards for one patient's doses, skipping doses that have no current certificate.

    Raises:
        Refused: `vaccination.bad_issuer`, `rpc.*`, or `vaccination.withdrawn` if a certificate is no longer valid.
    """
    if not trust.ISSUER.fullmatch(iss):
        raise BAD_ISSUER(iss[:200])
    certified_doses = [
        dose for dose in doses if dose.state == "certified" and dose.certificate and not dose.is_outdated
    ]
    if not certified_doses:
        return []
    now_ms = session.clock_ms
    issued_cards = await store.run(
        lambda transaction: cards.issue(transaction, iss, certified_doses, identity_claims, now_ms),
        write=True,
    )
    await store.wait_until_backed_up()  # A card whose revocation id or key is lost could never be revoked.
    if not await revocation.recheck(
        session, store, [dose.certificate for dose in certified_doses if dose.certificate]
    ):
        raise contract.WITHDRAWN("a certificate was withdrawn or corrected, so request the cards again")
    return issued_cards
