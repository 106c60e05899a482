"""The off-chain consent check agrees with the ledger, and every use leaves a true entry for the patient."""

from __future__ import annotations

import pytest

from consilium.client import Disclosure, certified_state
from consilium.client.operations.charts import access, research
from consilium.client.operations.consent import consent, preferences
from consilium.client.operations.network import governance
from consilium.client.operations.network.history import accesses_of
from consilium.client.operations.records.records import general_compartment
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.conditions import Condition
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network
from consilium.testkit.memory.service import LocalCallRelay

RESEARCH, FOREVER, UNKNOWN = research.RESEARCH, consent.FOREVER, bytes(16)


@pytest.mark.parametrize("effects", [(), ("permit",), ("deny",), ("permit", "deny")])
async def test_research_exclusions_match_the_ledgers_verdict_and_log_nothing(effects, monkeypatch):
    monkeypatch.setattr(certified_state, "RULES_AT_ONCE", 1)
    async with network() as care:
        petra = care.petra.identity
        for effect in effects:
            await consent.grant(
                care.patient, care.north.identity, [RESEARCH], not_after_ms=FOREVER, effect=effect
            )
        out = await research.exclusions(care.north, [UNKNOWN, petra, petra])
        assert not await accesses_of(care.rpc, petra)
        assert not care.disclosures.by_patient

        general, *_ = await general_compartment(care.north, petra)
        (verdict,) = (await access.request(care.north, RESEARCH, compartments=[general])).decision.verdicts
        assert out == {UNKNOWN: "unknown"} | ({} if verdict.allow else {petra: verdict.basis})


async def test_a_lagging_node_cannot_hide_a_revocation():
    async with network() as care:
        given, _ = await consent.grant(care.patient, care.south.identity, [RESEARCH], not_after_ms=FOREVER)
        await care.catch_up()
        await consent.revoke(care.patient, given)
        assert await research.exclusions(care.south, [care.petra.identity]) == {
            care.petra.identity: "no-basis"
        }


async def test_a_consent_overrides_the_opt_out_preference_within_its_scope():
    async with network() as care:
        petra = care.petra.identity
        await governance.propose_research(care.north, opt_out=True)
        await preferences.set_preferences(care.patient, opt_out=True)
        assert await research.exclusions(care.north, [petra], by_objection=True) == {petra: "opted-out"}

        general, *_ = await general_compartment(care.north, petra)
        only_general = Provision(0, "permit", [care.north.identity], [RESEARCH], [general], 0, FOREVER, False)
        await consent.grant_provisions(care.patient, [only_general])
        assert await research.exclusions(care.north, [petra], by_objection=True) == {}
        whole = await research.exclusions(care.north, [petra], by_objection=True, whole=True)
        assert whole == {petra: "opted-out"}


async def test_a_denial_of_some_records_excludes_a_patient_from_opt_out_use():
    async with network() as care:
        petra = care.petra.identity
        await governance.propose_research(care.north, opt_out=True)
        assert await research.exclusions(care.north, [petra], by_objection=True) == {}
        some = Provision(0, "deny", None, [RESEARCH], None, 0, FOREVER, True)
        await consent.grant_provisions(
            care.patient, [some], conditions=[Condition(0, resource_types=["Observation"])]
        )
        assert await research.exclusions(care.north, [petra], by_objection=True) == {petra: "conditional"}


async def test_filtering_a_research_cohort_logs_the_use_of_included_patients_as_a_disclosure():
    async with network() as care:
        petra = care.petra.identity
        await consent.grant(care.patient, care.north.identity, [RESEARCH], not_after_ms=FOREVER)
        assert await research.kept_out(care.north, [petra, UNKNOWN]) == {UNKNOWN: "unknown"}
        ((patient, (logged,)),) = care.disclosures.by_patient.items()
        assert (patient, logged.recipient, logged.purpose) == (petra, care.north.identity, RESEARCH)


async def test_an_institution_without_a_log_needs_a_consent_and_uses_the_access_log(monkeypatch):
    async with network() as care:
        petra, ask = care.petra.identity, LocalCallRelay.ask

        async def ask_unless_west(relay, institution, sealed):
            if institution == care.west.identity:  # West runs neither a node nor a gateway.
                raise Refused("institutions.unreached")
            return await ask(relay, institution, sealed)

        monkeypatch.setattr(LocalCallRelay, "ask", ask_unless_west)
        await governance.propose_research(care.north, opt_out=True)
        assert await research.kept_out(care.west, [petra], by_objection=True) == {petra: "no-basis"}

        given, _ = await consent.grant(care.patient, care.west.identity, [RESEARCH], not_after_ms=FOREVER)
        assert await research.kept_out(care.west, [petra]) == {}
        assert [(one.purpose, one.allow) for one in await accesses_of(care.rpc, petra)] == [(RESEARCH, True)]

        await consent.revoke(care.patient, given)
        late = research.record_use(care.west, Disclosure("datasets", b"1", UNKNOWN, RESEARCH), [petra])
        assert await code_of(late) == "access.not_allowed"
