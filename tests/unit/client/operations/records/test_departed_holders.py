"""A holder that has left the network attests an erasure by hand."""

from consilium.client.operations.charts import erasure as erasing
from consilium.testkit.memory.network import code_of, empty_network


async def test_only_an_institution_that_left_the_network_can_attest_an_erasure_manually(monkeypatch):
    async with empty_network() as care:
        await care.admit_petra()
        await care.import_notes(1)
        verdict, _ = await erasing.request(care.patient, "consent-withdrawn")
        north, status = care.north, await care.north.rpc.status()
        validators = [{"institution": north.identity.hex()}]

        async def with_validators():
            return status | {"validators": validators}

        monkeypatch.setattr(north.rpc, "status", with_validators)
        assert await erasing.departed(north, [north.identity]) == []
        assert await code_of(erasing.attest(north, verdict.erasure)) == "erasure.still_a_member"
        validators.clear()
        assert await erasing.departed(north, [north.identity]) == [north.identity]
        await erasing.attest(north, verdict.erasure)
        assert (await erasing.status(north, verdict.erasure)).attested == [north.identity]
