"""A theft, a departure and a lost node key on real nodes, repaired with the commands that the runbook lists."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import contextmanager

import pytest

from consilium import sdk
from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.contracts.people import identity, representation
from consilium.contracts.records import records
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.gateway.protocols.smart.staff import Staff
from consilium.gateway.protocols.smart.store import Store
from consilium.ledger.errors import Refused
from consilium.node.membership.keys import renewal
from consilium.node.membership.keys.new_epochs import EpochDealer
from consilium.node.membership.keys.renewal_store import NewKeys
from consilium.runtime.clock import wall_ms
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.resharing_fixtures import wait_repaired
from tests.cluster.runbook_fixtures import NAMES, SET_UP_BACKUPS, Operator, backup_status, blocks

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

HEADER = HeaderFields("Condition", "", "application/fhir+json", "", None, None, (), (), (), False)
SENSITIVE = 1
RENEWAL = "Renew the patients' keys"


class Network:
    """A cluster whose first institution has a managed patient and a patient with her own wallet."""

    def __init__(self, cluster, folder):
        self.cluster, self.folder, self.operator = cluster, folder, Operator(cluster, folder)
        self.written = {}

    def wallet(self, index):
        return open_wallet(self.cluster.nodes[index].config())

    def connect(self, index, wallet=None):
        node = self.cluster.nodes[index]
        return sdk.connect(
            node.url(), wallet or self.wallet(index), token=node.config().token_path.read_text().strip()
        )

    @contextmanager
    def managed(self, index):
        with open_database(self.cluster.nodes[index].config(), self.wallet(index)) as database:
            yield ManagedWallets(database)

    def managed_wallet(self, index, patient):
        with self.managed(index) as store:
            return store.open(store.of_account(patient), str)

    async def enrol(self, *, is_managed):
        """Enrol a patient whose general compartment has one custodian, as the releases did."""
        patient = Wallet.create("patient", "patient")
        async with self.connect(0) as hospital, self.connect(0, patient) as own:
            await sdk.records.enrol(hospital, "patient", patient)
            others = await sdk.institutions.discover(own.rpc)
            patient = await sdk.records.open_compartments(own, patient, hospital.identity, str, others=others)
            general, _, _ = await sdk.records.general_compartment(own, patient.identity)
            patient, _ = await sdk.epochs.begin_epoch(
                own, patient, general, str, custodians=[hospital.identity], threshold=1, to=others
            )
        if is_managed:
            with self.managed(0) as store:
                store.put(StoredWallet.of(patient, patient.identity.hex() * 2))
        await self.write(0, patient)
        return patient

    async def write(self, index, patient):
        """Write a general and a sensitive record, and return their ids."""
        await self.cluster.wait_level()
        async with self.connect(index) as hospital:
            known = self.written.setdefault(patient.identity, {})
            payloads = [
                Payload(f"record {len(known) + code}".encode(), HEADER, (code,)) for code in (0, SENSITIVE)
            ]
            async with self.connect(index, patient) as own:
                classes = await sdk.records.class_map_from(own, patient)
            done = await sdk.records.import_records(hospital, patient.identity, payloads, class_map=classes)
        known.update(zip(done.records, (one.raw for one in payloads), strict=True))
        await self.cluster.wait_level()
        return done.records

    async def reads_everything(self, patient):
        expected = self.written[patient.identity]
        async with self.connect(2, patient) as own:
            asked = await sdk.access.request(own, "PATRQT", record_ids=list(expected))
            opened = await sdk.access.fetch(own, asked, *await sdk.institutions.all_nodes(own.rpc))
        assert {one.record: one.payload for one in opened} == expected

    async def epochs_of(self, patient):
        async with self.connect(2) as session:
            compartments = (await session.state(records.PATIENTS, patient.identity)).compartments
            return {one: await sdk.records.current_epoch(session, one) for one in compartments}

    async def is_revoked(self, wallet):
        async with self.connect(2) as session:
            return (await session.state(identity.KEYS, wallet.signing.public)).revoked_ms is not None

    async def approve(self, proposal, voters=(1, 2)):
        for index in voters:
            async with self.connect(index) as member:
                await sdk.governance.vote(member, bytes.fromhex(proposal))
        await self.cluster.commit(2)
        await self.cluster.wait_level()

    async def run(self, line):
        return json.loads(await self.operator.type(f"consilium {line} --json"))


def proposal_in(output):
    return re.search(r"governance vote\s+([0-9a-f]+)", output)[1]


async def test_an_old_copy_of_a_nodes_folder_cannot_decrypt_new_records(tmp_path):
    async with LocalCluster(4, names=NAMES, settings={"custodian": {"repair": True}}) as cluster:
        network, operator = (one := Network(cluster, tmp_path)), one.operator
        managed, absent = await network.enrol(is_managed=True), await network.enrol(is_managed=False)
        stolen, token = network.wallet(0), (operator.node / "rpc.token").read_text()
        async with network.connect(0) as hospital:
            with network.managed(0) as store:
                person = await Staff(hospital, Store(store.database, wall_ms), True, lambda *_: None).find(
                    "grace"
                )
            doctor, shift, accomplice = (
                Wallet.of_root(boxes.open_sealed(stolen.encryption, person.sealed)),
                *(Wallet.create(name) for name in ("shift", "accomplice")),
            )
            await sdk.sessions.begin(hospital, doctor.identity, shift, wall_ms() + 3_600_000)
            await sdk.identity.add_key(hospital, accomplice)
        async with network.connect(0, managed) as own:
            link = await sdk.guests.invite(own, "sister", not_after_ms=wall_ms() + 3_600_000)
        before = await network.epochs_of(absent)
        await operator.type(SET_UP_BACKUPS)
        (operator.node / "ward").mkdir()
        (operator.node / "ward/ada.wallet").touch()
        with network.managed(0) as store:  # A recovery of the network has discarded this wallet's renewal.
            store.put(StoredWallet.of(NewKeys.generate([]).added_to(managed), managed.identity.hex() * 2))

        await operator.types("Lost or stolen key")
        (said,) = await operator.types(RENEWAL)
        assert await network.is_revoked(managed), "managed patients do not wait for the vote"
        for index in (1, 2):
            (vote,) = blocks(RENEWAL, "sh")[1]
            await operator.type(
                vote.replace("PROPOSAL", proposal_in(said)).replace(
                    "node node", f"node {cluster.nodes[index].path}"
                )
            )
        await cluster.wait_level()
        said, *_ = await operator.types(RENEWAL, 2)
        assert "the renewal is complete" in said
        assert re.search(r"can still use 1 wallet file, such as\s+\S+ward/ada.wallet", said)

        renewed = network.managed_wallet(0, managed.identity)
        newcomer = await network.enrol(is_managed=True)
        new = [
            record for patient in (renewed, absent, newcomer) for record in await network.write(0, patient)
        ]
        await wait_repaired(cluster)
        for patient in (renewed, absent, newcomer):
            await network.reads_everything(patient)

        # The institution opens all that it wrote. The thief opens no new record, even if it obtains the envelope.
        async with network.connect(0) as hospital, network.connect(0, stolen) as thief:
            for record, payload in (item for known in network.written.values() for item in known.items()):
                entry = await hospital.state(records.RECORDS, record)
                assert (await sdk.moving.open_own(hospital, record, entry)).payload == payload
                if record in new:
                    with pytest.raises(Refused, match=r"sealing\.bad_proof"):
                        await sdk.moving.open_own(thief, record, entry)
            assert (await hospital.identity_of(hospital.identity)).encryption_key != stolen.encryption_public
            with pytest.raises(Refused, match=r"guest\.over"):
                await sdk.guests.open_link(thief, link.token, link.passcode)
        assert [await network.is_revoked(one) for one in (stolen, accomplice, doctor, shift)] == [True] * 4
        assert await backup_status(cluster, token) == 401
        exposed = {kept.secret.commitments[0] for kept in managed.compartments}
        assert not exposed & {epoch.point for _, epoch in (await network.epochs_of(managed)).values()}
        after = await network.epochs_of(absent)
        moved = [one for one in after if after[one][0] != before[one][0]]
        assert [before[one][0] for one in moved] == [1], (
            "only the compartment that had one custodian was exposed"
        )
        for one in after.keys() - moved:
            (_, old), (_, current) = before[one], after[one]
            assert old.point == current.point
            assert old.commitments != current.commitments, "the stolen share lies on another polynomial"
        for patient in (managed, newcomer):
            with (
                pytest.raises(Refused, match=r"database\.wallet_outdated"),
                open_database(node_config(operator.node), stolen) as database,
            ):
                ManagedWallets(database).of_account(patient.identity)


async def test_a_successor_institution_takes_over_accounts_despite_an_interrupted_key_renewal(
    tmp_path, monkeypatch
):
    async with LocalCluster(4, names=NAMES) as cluster:
        network = Network(cluster, tmp_path)
        managed, absent = await network.enrol(is_managed=True), await network.enrol(is_managed=False)
        leaver, successor = network.wallet(0).identity, network.wallet(1).identity
        handed = await network.run(f"keys hand-over --node node --to {successor.hex()} --out wallets --yes")
        assert handed["wallets"] == 1
        await network.approve(handed["proposal"])

        # The first run stops after the ledger has begun the epochs, and before any custodian has a share.
        async def fail(*_):
            raise Refused("rpc.unreachable")

        monkeypatch.setattr(EpochDealer, "deliver", fail)
        async with network.connect(1) as session:
            with network.managed(1) as store:
                outcome = await renewal.renew_patients(
                    session, store, str, exposed=leaver, handover=[managed]
                )
        assert set(outcome.failures) == {managed.identity, absent.identity}

        command = (
            f"keys renew-patients --node {cluster.nodes[1].path} --of {leaver.hex()} --handover wallets --yes"
        )
        done = await network.run(command)
        assert (done["complete"], done["taken_over"], done["new_epochs"]) == (True, 1, 1)
        renewed = network.managed_wallet(1, managed.identity)
        assert await network.is_revoked(managed)
        async with network.connect(1) as session:
            assert (await session.state(representation.ACCOUNTS, managed.identity)).manager == successor
        assert all(leaver not in epoch.custodians for _, epoch in (await network.epochs_of(managed)).values())
        for patient in (renewed, absent):
            await network.write(1, patient)
            await network.reads_everything(patient)

        chart = {
            "resourceType": "Patient",
            "id": "7",
            "identifier": [{"system": "urn:ward:mrn", "value": "7"}],
        }
        (tmp_path / "chart.json").write_text(
            json.dumps({"resourceType": "Bundle", "type": "collection", "entry": [{"resource": chart}]})
        )
        there = cluster.nodes[1].path
        (imported,) = await network.run(
            f"records import chart.json --node {there} --patient-wallet {there}/patients/{managed.identity.hex()}"
        )
        assert imported["patient"] == managed.identity.hex()

        # A thief revokes the first institution's key, and its node key is lost too.
        stolen, thief = network.wallet(0), Wallet.create("thief")
        async with network.connect(0) as session:
            await sdk.identity.add_key(session, thief)
            await sdk.identity.revoke_key(session, stolen.signing.public)
        await network.operator.types("Revoked signing key")
        (propose,) = blocks("Revoked signing key", "sh")[1]
        proposed = await network.run(
            propose.removeprefix("consilium ").replace("node node", f"node {cluster.nodes[1].path}")
        )
        await network.approve(proposed["proposal"], voters=(2, 3))
        await network.operator.type(blocks("Lost or stolen key", "sh")[0][0])
        assert await network.is_revoked(thief)

        await network.operator.type(SET_UP_BACKUPS)
        (network.operator.node / "node.key").unlink()
        for block in blocks("Lost node key", "sh"):
            said = [
                await network.operator.type(line.replace("PEER", cluster.nodes[1].url())) for line in block
            ]
            if "governance vote" in said[-1]:
                await network.approve(proposal_in(said[-1]))
        await cluster.stop_node(3)  # The network now needs the new key's votes.
        await asyncio.wait_for(cluster.commit(0), 120)
