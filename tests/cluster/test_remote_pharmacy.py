"""A pharmacy without a copy of the ledger dispenses, and notices that a prescriber has been suspended."""

import pytest

from consilium import sdk
from consilium.applications.prescription import client
from consilium.applications.prescription.client import suspensions
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.document import Limits
from consilium.applications.prescription.tests.client_fixtures import WRITTEN, given, said
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.formats import strict
from consilium.runtime.net.ports import Reservation
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster import remote_insurer
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(600)]

CLINIC, ISSUER = 0, 3


async def test_a_remote_pharmacy_needs_a_confirmation_while_the_prescriber_is_suspended(tmp_path):
    with Reservation(3) as reservation:
        *listener_ports, rpc_port = reservation.ports
        reservation.yield_to_nodes()
        async with LocalCluster(4, prepare=remote_insurer.with_listeners(listener_ports)) as cluster:
            member = remote_insurer.Insurer(cluster, tmp_path / "pharmacy", listener_ports, rpc_port)
            await remote_insurer.admit(Desk(cluster, tmp_path), member)
            async with member.gateway():
                await dispense_around_a_suspension(cluster, member)


async def dispense_around_a_suspension(cluster, member):
    clinic, pharmacy = cluster.session(CLINIC), member.session
    doctor, until_ms = Wallet.create("Moss", "practitioner"), await clinic.tip_ms() + 28 * DAY_MS
    await sdk.records.enrol(clinic, "practitioner", doctor)
    await cluster.wait_level()
    for subject, task in ((clinic, "prescribe"), (doctor, "prescribe"), (pharmacy, "dispense")):
        await client.accredit(cluster.session(ISSUER), subject.identity, task, until_ms)
    await cluster.wait_level()
    limits = Limits(total=WRITTEN.amount, portion=WRITTEN.amount, unit="tablet", from_ms=0, until_ms=until_ms)
    slip = slips.read((await client.issue(clinic, doctor, WRITTEN, limits)).slip.code)
    await member.catch_up()
    with strict.collect() as notes:
        await client.fill(pharmacy, await client.claim(pharmacy, slip), given(1, 10))
        assert (await client.supply(pharmacy, slip, given(2, 10))).given == 20
    assert not notes.lines

    await clinic.act("identity.suspend", identity.Suspend(doctor.identity), certified=True)
    await member.catch_up()
    assert await said(client.fill(pharmacy, slip, given(3, 10))) == ("prescriber_unconfirmed", "reader")
    with strict.collect() as notes:
        assert (await client.fill(pharmacy, slip, given(3, 10), issuer_confirmed=True)).given == 30
    assert notes.lines == [suspensions.WARNINGS["time-unknown"]]

    await clinic.act("identity.reinstate", identity.Reinstate(doctor.identity), certified=True)
    await member.catch_up()
    assert (await client.fill(pharmacy, slip, given(4, 10))).given == 40
