"""What another member can infer from the chain about a vaccinated person whose details it knows."""

from __future__ import annotations

from consilium.applications.vaccination import client
from consilium.applications.vaccination.model import certificate
from consilium.applications.vaccination.model.vaccines import Code
from consilium.applications.vaccination.tests.clinic import ada, clinic
from tests.support.chain_observer import mentioning, transactions


async def test_the_chain_shows_the_issuer_but_no_field_and_does_not_link_two_certificates():
    async with clinic() as care:
        before = care.node.height
        vaccinations = (ada(), ada(vaccine="Havrix", codes=(Code("cvx", "52"),), dose=1, lot="HX4410"))
        issued = [(await client.certify(care.north, one)).certificate for one in vaccinations]
        for text in ("Ada Example", "1985-03-02", "Comirnaty", "Havrix", "FF8871", "Ward 3"):
            assert not mentioning(care, text.encode(), before)
        first, second = [mentioning(care, certificate.signing_key(one).public, before) for one in issued]
        assert (len(first), len(second), first != second) == (1, 1, True)
        assert all(care.north.identity in one for one in transactions(care, before))
        assert not any(mentioning(care, one.secret, before) for one in issued)
