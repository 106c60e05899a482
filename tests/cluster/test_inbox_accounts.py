"""A follower hears of the results in a patient's other accounts, and sees that she has died."""

import pytest

from consilium import sdk
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import staff_merges
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.ordinary_care_fixtures import HOSPITAL, PRACTICE, now, strict_gateway
from tests.cluster.test_decision_support import Patient
from tests.cluster.test_inbox import acknowledge, expect, stored
from tests.unit.gateway.inbox.fixtures import result

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(300)]


async def test_results_in_merged_and_linked_accounts_reach_the_follower():
    async with LocalCluster(2) as cluster:
        hospital, practice_id = cluster.session(HOSPITAL), cluster.session(PRACTICE).identity
        followed, merged, linked = [await Patient.new(cluster) for _ in range(3)]
        for patient in (followed, merged, linked):
            await sdk.consent.grant(
                patient.session, practice_id, ["TREAT"], not_after_ms=hospital.clock_ms + DAY_MS
            )
        await sdk.linking.link(hospital, followed.wallet, linked.wallet, vaults=cluster.clients)
        async with strict_gateway(cluster, PRACTICE) as practice:
            doctor = await practice.person("Dr Moss", "clinician", licensed=True)
            reason = {"Access-Reason": "New patient"}
            assert (await doctor.put(f"/staff/following/{followed.id}", {}, headers=reason)).status == 200
            # The gateway learns of a link when somebody opens the chart.
            assert (
                await doctor.get(f"/fhir/Patient/{followed.id}/$everything", headers=reason)
            ).status == 200
            accounts = (followed.wallet.identity, merged.wallet.identity)
            decision = staff_merges.Decision("Rita", hospital.clock_ms, "The same person")
            stored(cluster, PRACTICE, staff_merges.merge_accounts, *accounts, decision)
            for patient in (linked, merged):
                await patient.record(result(now(cluster), 6.9, "HH"))
                (item,) = await expect(doctor, "result!")
                assert (item["patient"]["id"], item["death"]) == (patient.id, None)
                await acknowledge(doctor, item)

            await followed.record(result(now(cluster), 7.5, "HH"))
            await expect(doctor, "result!")
            await sdk.death.attest(hospital, followed.wallet.identity)

            async def death_stage():
                return (await expect(doctor, "result!"))[0]["death"]

            assert await LOCAL_POLL.poll(death_stage)
