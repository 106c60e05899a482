"""The SDK's functions for sharing, the limits on a managed wallet, and what `doctor` says about earlier permits."""

from consilium.cli.doctor import sharing as doctor
from consilium.cli.network.sentences import describe_change
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.charts import research
from consilium.client.operations.consent import consent, sharing, treatment
from consilium.client.operations.network import governance
from consilium.client.wallet.managed import ManagedWallet
from consilium.contracts.network import ballot
from consilium.testkit.contracts import DAY_MS, provision
from consilium.testkit.memory.network import code_of, network

FOR_EVERYBODY = [provision(None, not_after=consent.FOREVER)]


async def test_two_providers_lift_the_patients_refusal():
    async with network() as care:
        patient, providers = care.petra.identity, [care.south.identity, care.north.identity]
        await sharing.propose(care.north, "opt-in", providers)
        assert "only if the patient agrees (opt-in)" in describe_change(await sharing.rule(care.north))
        assert await sharing.choice_of(care.north, patient) is None
        await sharing.choose(care.patient, patient, "refused")
        assert await code_of(sharing.choose(care.north, patient, "agreed")) == "sharing.refusal_stands"
        await sharing.choose(care.north, patient, "agreed", countersigner=care.south.wallet)
        assert (await sharing.choice_of(care.north, patient)).witness == care.south.identity


async def test_only_a_refusal_counts_as_an_objection_to_research():
    async with network() as care:
        patient = care.petra.identity
        await governance.propose_research(care.north, opt_out=True)
        await sharing.propose(care.north, "opt-in", [care.north.identity])

        def reason(state):
            return research._exclusion_reason(care.south.identity, patient, 0, True, False, state)

        assert await CertifiedState(care.rpc).judge(reason) == research.SILENT
        await sharing.choose(care.north, patient, "refused")
        assert await CertifiedState(care.rpc).judge(reason) == research.OPTED_OUT


async def test_an_unprotected_managed_wallet_must_name_its_readers_and_cannot_choose():
    async with network() as care:
        session = care.session(ManagedWallet(care.petra, care.north.wallet))
        assert await code_of(consent.grant_provisions(session, FOR_EVERYBODY)) == "consent.reader_needed"
        assert await code_of(sharing.choose(session, session.identity, "agreed")) == "sharing.not_allowed"
        await consent.grant(session, care.south.identity, ["TREAT"], not_after_ms=consent.FOREVER)
        await consent.grant_provisions(session, [provision(None, effect="deny", not_after=consent.FOREVER)])


async def test_a_managed_wallet_still_permits_everybody_before_version_10():
    async with network(by_first_release=True) as care:
        await consent.grant_provisions(
            care.session(ManagedWallet(care.petra, care.north.wallet)), FOR_EVERYBODY
        )


async def test_doctor_lists_a_managed_wallets_permit_for_everybody_until_it_is_revoked():
    async with network() as care:
        await consent.grant_provisions(
            care.patient, [provision(None, effect="deny", not_after=consent.FOREVER)]
        )
        consent_id, _ = await consent.grant_provisions(care.patient, FOR_EVERYBODY)
        (message,) = await doctor.permits_for_everybody(care.rpc, care.petra.identity.__eq__)
        assert consent_id.hex() in message
        assert await doctor.permits_for_everybody(care.rpc, lambda account: False) == []
        await consent.revoke(care.patient, consent_id)
        assert await doctor.permits_for_everybody(care.rpc, care.petra.identity.__eq__) == []


async def test_doctor_lists_the_treatments_of_a_member_that_is_no_provider():
    async with network() as care:
        north, until_ms = care.north.identity, await care.north.tip_ms() + DAY_MS
        relationship, _ = await treatment.attest(
            care.north, care.petra.identity, until_ms, witness=care.petra
        )
        assert await doctor.treatments_of_non_providers(care.rpc, north) == []
        await governance.propose(care.north, ballot.ChangeRoles(north, ["custodian", "manager"]))
        (message,) = await doctor.treatments_of_non_providers(care.rpc, north)
        assert relationship.hex() in message
        await treatment.end(care.north, relationship)
        assert await doctor.treatments_of_non_providers(care.rpc, north) == []


async def test_doctor_warns_a_member_that_the_list_of_providers_omits():
    async with network() as care:
        assert await doctor.missing_from_providers(care.rpc, care.south.identity) == []
        await sharing.propose(care.north, "opt-out", [care.north.identity])
        assert await doctor.missing_from_providers(care.rpc, care.north.identity) == []
        assert len(await doctor.missing_from_providers(care.rpc, care.south.identity)) == 1
