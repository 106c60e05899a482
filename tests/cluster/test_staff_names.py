"""A patient at one hospital's node reads who asked for her records at another: by name, as that hospital says."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium import sdk
from consilium.client.wallet import load
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.whose_commands_fixtures import chart

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

WARD, WEST = 0, 1
PASSPHRASE = "a sentence of several words"


async def test_the_access_log_shows_staff_names_and_the_patients_label_for_a_guest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
    async with LocalCluster(3) as cluster:
        desk = Desk(cluster, tmp_path)
        for name, role in (("ada", "patient"), ("miller", "practitioner"), ("kim", "practitioner")):
            await desk.run("keys", "create", "--out", desk.file(f"{name}.wallet"), "--role", role)
        file = chart(tmp_path / "ada.json", "Muster", "1970-01-01")
        ward = ("--node", desk.node(WARD))
        await desk.run("records", "import", file, *ward, "--patient-wallet", desk.file("ada.wallet"))
        ada = load(tmp_path / "ada.wallet", PASSPHRASE)
        enrol = ("keys", "enrol", "--role", "practitioner")
        miller = await desk.run(*enrol, *desk.by("miller", WEST), "--name", "Dr. Ada Miller")
        kim = await desk.run(*enrol, *desk.by("kim", WEST))
        await desk.run("staff", "name", kim["identity"], "Kim", "--node", desk.node(WEST))
        stranger = ("staff", "name", ada.identity.hex(), "Ada", "--node", desk.node(WEST))
        await desk.refused("identity.not_the_sponsor", *stranger)

        patient = cluster.session(WARD, ada)
        general, _, _ = await sdk.records.general_compartment(patient, ada.identity)
        reader = cluster.session(WEST, load(tmp_path / "miller.wallet", PASSPHRASE))
        await sdk.access.request(reader, "TREAT", compartments=[general])
        both = [bytes.fromhex(one["identity"]) for one in (miller, kim)]
        await cluster.wait_height((await cluster.commit(WARD)).height + 1)
        called = await sdk.staff.names_of(patient, both)
        west = cluster.institution(WEST).identity
        assert {who: (one.name, one.institution) for who, one in called.items()} == {
            both[0]: ("Dr. Ada Miller", west)
        }

        link = await desk.run("guest", "invite", "My sister", *desk.by("ada"), "--no-passcode")
        opened = await sdk.guests.open_link(patient, link["link"])
        guest = sdk.Session(patient.rpc, patient.genesis, opened.wallet, clock_ms=lambda: patient.clock_ms)
        await sdk.access.request(guest, "PATRQT", compartments=[general])
        await cluster.wait_height((await cluster.commit(WARD)).height + 1)
        log = ("access", "log", "--patient", ada.identity.hex())
        by_address = ("--node", cluster.nodes[WARD].url())
        found = await desk.run(*log, *by_address, "--wallet", desk.file("ada.wallet"))
        assert [one["reader_name"] for one in found] == ["Dr. Ada Miller, node-1", "My sister"]
        assert [one["reader_name"] for one in await desk.run(*log, *by_address)] == [None, None]

        names = await desk.run("names", "list", *by_address, "--wallet", desk.file("ada.wallet"))
        vouchers = {one["name"]: one["vouched_by"] for one in names}
        assert (vouchers["Dr. Ada Miller"], vouchers["My sister"]) == ("node-1", "you")
        own = await desk.run("names", "list", "--node", desk.node(WEST))
        assert {"Dr. Ada Miller", "Kim"} < {one["name"] for one in own}
