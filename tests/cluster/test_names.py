"""Names in place of ids, by command on a real cluster: a consent for St. Anna, and whom she turns out to be."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.client.address_book import AddressBook
from consilium.config.loader import read_peers, write_peers
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.whose_commands_fixtures import chart

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

WARD, ANNA, IMPOSTOR = 0, 1, 2


def named(cluster: LocalCluster) -> None:
    """As if the cards that the nodes were given said so."""
    names = {cluster.nodes[ANNA].card().node_key: "St. Anna"}
    for node in cluster.nodes:
        path = node.config().peers_path
        peers = [(one, names.get(one.key, one.name)) for one in read_peers(path)]
        write_peers(path, [type(one)(key=one.key, address=one.address, name=name) for one, name in peers])


async def test_a_consent_can_be_granted_to_an_institution_by_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", "a sentence of several words")
    monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
    book = AddressBook(tmp_path / "names")
    async with LocalCluster(3, prepare=named) as cluster:
        desk = Desk(cluster, tmp_path)
        anna, impostor = (cluster.institution(one).identity for one in (ANNA, IMPOSTOR))
        ada = (await desk.run("keys", "create", "--out", desk.file("ada.wallet")))["identity"]
        file, wallet = chart(tmp_path / "ada.json", "Muster", "1970-01-01"), desk.file("ada.wallet")
        ward = ("--node", desk.node(WARD))
        await desk.run("records", "import", file, *ward, "--patient-wallet", wallet)

        grant = ("consent", "grant", "--wallet", wallet, "--until", "30d", "--grantee")
        refused = await desk.run(*grant, "St. Anna", *ward, status=2)
        assert refused["error"]["code"] == "cli.unconfirmed"
        assert f"St. Anna is {anna.hex()}, vouched for by node-0" in refused["error"]["detail"]
        assert (await desk.run(*grant, "st. anna", *ward, "--yes"))["grantee"] == anna.hex()
        # A patient has no folder of a node: its address is enough.
        by_address = ("--node", cluster.nodes[WARD].url())
        assert (await desk.run(*grant, "St. Anna", *by_address, "--yes"))["grantee"] == anna.hex()
        missed = await desk.run(*grant, "St. Ana", *by_address, "--yes", status=2)
        assert "similar names: St. Anna" in missed["error"]["detail"]

        log = await desk.run("consent", "list", *ward, "--patient", ada)
        assert [one["grantee"] for one in log] == [anna.hex()] * 2
        book.remember([bytes.fromhex(log[0]["consent"])])
        revoked = await desk.run("consent", "revoke", log[0]["consent"][:10], *ward, "--wallet", wallet)
        assert revoked["consent"] == log[0]["consent"]
        status = await cluster.clients[WARD].status()
        assert {"St. Anna", "node-0", "node-2"} == {one["name"] for one in status["validators"]}

        book.set_name(impostor, "ST ANNA")
        told = await desk.run(*grant, "St. Anna", *ward, status=2)
        assert told["error"]["code"] == "cli.unconfirmed"
        assert f"others have the same name: {anna.hex()[:8]}" in told["error"]["detail"]
        assert (await desk.run(*grant, anna.hex()[:8], *ward))["grantee"] == anna.hex()
