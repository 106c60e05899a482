"""Claims from before and after a replacement of the provider's and the payer's keys stay readable for everybody."""

from consilium.applications.claims.tests.town import CLINIC, PLAN, billed, day, insured, town, visit
from consilium.applications.claims.workflows import patient_claims
from consilium.testkit.memory.network import network
from tests.support.replaced_keys import replace_keys


async def test_claims_are_answered_across_a_replacement_and_the_old_keys_open_no_new_claim(tmp_path):
    async with network() as care, town(tmp_path, care) as there:
        await insured(there)
        before = await there.send(billed("1"))
        stolen = await there.clinic.view(before)
        for place in (CLINIC, PLAN):
            await replace_keys(care, there.sessions[place])
        after = await there.send(billed("2", visit(servicedDate=day(2))))

        assert {one.id for one in await there.decide()} == {before.id, after.id}
        assert {one.id for one in (await there.news(CLINIC)).answered if one.reply} == {before.id, after.id}
        found = await patient_claims.mine(care.north, there.cards[PLAN])
        assert [(one.id, one.bill is not None) for one in found] == [(before.id, True), (after.id, True)]
        current = await there.clinic.view(after)
        assert stolen.claim_text_key(after.id) != current.claim_text_key(after.id)
