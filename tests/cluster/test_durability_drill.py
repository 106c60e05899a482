"""The durability drill: records outlive every institution's disk, a founder, and two simultaneous restores.

The operators type only the runbook's commands, which the drill reads from that page.
"""

import asyncio
import json
import shutil
import time
from contextlib import closing

import pytest

from consilium import sdk
from consilium.cli.context.nodes import target
from consilium.client.crypto.envelope import envelope_digest
from consilium.storage.leveldb import LevelKV
from consilium.storage.shares import ShareVault
from consilium.storage.vault.disk import Vault
from tests.cluster.deployed_network_fixtures import NAMES, import_chart
from tests.cluster.founded_network import command, founded, session_at
from tests.cluster.leaving_fixtures import FINISH, REMOVE
from tests.cluster.quorum_recovery_fixtures import CONFIRM, RECOVER, Operators
from tests.cluster.runbook_fixtures import blocks
from tests.cluster.workload import PATIENTLY, writing

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(2_400), pytest.mark.extended]

SET_UP, LOST_DISK, DEPARTED = "Set up backups", "Lost disk", "After leaving"
SECTIONS = (SET_UP, LOST_DISK, FINISH, REMOVE, DEPARTED, RECOVER, CONFIRM)
FOUNDER, *STAYING = NAMES
*RESTORED, INTACT = STAYING
SCOPES = ("record", "compartment", "patient", "record")
"""What a patient erases while each of the institutions is down."""
RECORDS_PER_READ = 64


@pytest.fixture
def network(tmp_path_factory):
    with founded(tmp_path_factory, NAMES, NAMES[-1:]) as founded_network:
        yield founded_network


class Runbook(Operators):
    """Operators who note each line that they type, and fill in its placeholders."""

    def __init__(self, network):
        super().__init__(network)
        self.typed = set()
        self.placeholders = {}

    async def type(self, name, line):
        self.typed.add(line.removesuffix(" --json"))
        return await super().type(name, " ".join(self.placeholders.get(word, word) for word in line.split()))

    async def all_follow(self, names, section, block=0):
        await asyncio.gather(*(self.follow(name, section, block) for name in names))

    async def finish_repair(self, names):
        await self.all_follow(names, FINISH, 0)
        await self.all_follow(names, FINISH, 1)

    def destroy_data(self, name):
        """Leave only the institution's keys, configuration and backups."""
        self.network.kill(name)
        for part in ("data", "database"):
            shutil.rmtree(self.network.folders[name] / part)

    async def replace_disk(self, name):
        for block in range(len(blocks(LOST_DISK, "sh"))):
            await self.follow(name, LOST_DISK, block)

    async def remove_founder(self):
        """Vote out a founder that is gone without a handover."""
        self.placeholders["KEY"] = (await self.until(FOUNDER, bool))["node_id"]
        self.destroy_data(FOUNDER)
        proposed = json.loads(await self.follow(STAYING[0], REMOVE, 0, " --json"))
        assert proposed["dependencies"]["unreadable_epochs"] == 0
        self.placeholders["PROPOSAL"] = proposed["proposal"]
        await self.all_follow(STAYING[1:], REMOVE, 1)
        for name in STAYING:
            await self.until(name, lambda now: len(now["validators"]) == len(STAYING))

    async def restore_two(self):
        """Restore two institutions at once. The third holds every acknowledged block, so none is lost."""
        height = max([(await self.until(name, bool))["height"] for name in RESTORED])
        await self.until(INTACT, lambda now: now["height"] >= height)
        await self.restore(RESTORED)
        for name in STAYING:
            await self.until(name, lambda now: now["recovery"]["halted"] and not now["recovery"]["absent"])
        await self.all_follow(STAYING, RECOVER, 1)
        for name in STAYING:
            await self.until(name, lambda now: now["healthy"] and now["recovery"]["latest"])
        await self.all_follow(STAYING, CONFIRM)
        for name in STAYING:
            await self.until(name, lambda now: not now["recovery"]["warning"])
        await self.all_follow(STAYING, FINISH)


async def check_patient(folder, patient):
    """Check that the patient reads every durable record, and no erased one."""
    async with session_at(folder, patient.wallet) as session:
        kept, opened = list(patient.kept), {}
        for start in range(0, len(kept), RECORDS_PER_READ):
            asked = await sdk.access.request(
                session, "PATRQT", record_ids=kept[start : start + RECORDS_PER_READ]
            )
            opened |= {one.record: one.payload for one in await sdk.access.fetch(session, asked)}
        assert opened == patient.kept
        await sdk.durability.wait_until_durable(session.rpc, kept)
        if patient.erased:
            asked = await sdk.access.request(
                session, "PATRQT", record_ids=list(patient.erased)[:RECORDS_PER_READ]
            )
            assert {verdict.allow for verdict in asked.decision.verdicts} == {False}
            found = await sdk.durability.durability_of(session.rpc, list(patient.erased))
            assert {one.status for one in found} == {"erased"}


async def complete_erasures(runbook, erasures):
    """Wait for the members' attestations, and have the departed founder attest where only it is missing."""
    folder, attested = runbook.network.folders[STAYING[0]], 0
    for erasure in erasures:

        def status(erasure=erasure):
            return command("erasure", "status", erasure.hex(), "--node", folder)

        found = await PATIENTLY.poll(status, lambda now: now["missing"] == now["departed"])
        if found["departed"]:
            runbook.placeholders |= {"ERASURE": erasure.hex(), "PEER": target(str(folder)).url}
            await runbook.follow(FOUNDER, DEPARTED)
            attested += 1
        assert (await status())["complete"]
    assert attested


def check_stores(folder, patients):
    """Check that a stopped node has no envelope or key share of erased data."""
    with closing(LevelKV(folder / "data/vault")) as one, closing(LevelKV(folder / "data/shares")) as other:
        vault, shares = Vault(one, envelope_digest), ShareVault(other)
        for patient in patients:
            assert [record for record, digest in patient.erased.items() if vault.has(digest)] == []
            assert [place for place in patient.erased_compartments if shares.epochs_of(place)] == []


@pytest.mark.parametrize(
    "pause_s", [pytest.param(None, id="stepwise"), pytest.param(2.0, id="continuous", marks=pytest.mark.soak)]
)
async def test_durable_records_survive_and_erased_ones_stay_erased(pause_s, network, tmp_path, measured):
    runbook, folders, began_s = Runbook(network), network.folders, time.monotonic()

    def note(step):
        measured(step, f"after {time.monotonic() - began_s:.0f} s")

    await runbook.all_follow(NAMES, SET_UP)
    # This patient's wallet is in the database of an institution that is restored twice.
    manager = folders[RESTORED[0]]
    managed = await import_chart(manager, 1, tmp_path)
    await command("records", "status", "--node", manager, "--patient", managed, "--wait", 600)

    async with writing(folders, pause_s) as hospitals:

        async def while_all_write(step):
            await asyncio.gather(step, *(hospital.write() for hospital in hospitals.values()))

        patients = await asyncio.gather(*(hospital.admit() for hospital in hospitals.values()))
        erasures = []
        for name, neighbour, scope in zip(NAMES, [*STAYING, FOUNDER], SCOPES, strict=True):
            patients.append(patient := await hospitals[neighbour].admit())
            runbook.destroy_data(name)
            erasure, _ = await asyncio.gather(
                hospitals[neighbour].erase(patient, scope), while_all_write(runbook.replace_disk(name))
            )
            erasures.append(erasure)
            await while_all_write(runbook.finish_repair(NAMES))
            note(f"{name} is repaired")

        await hospitals[FOUNDER].stop()
        await while_all_write(runbook.remove_founder())
        heir, orphans = hospitals[STAYING[0]], hospitals[FOUNDER].patients
        newcomer, *_ = await asyncio.gather(heir.admit(), *map(heir.take_over, orphans))
        patients.append(newcomer)
        erasures.append(await heir.erase(orphans[0], "compartment"))
        note("the founder is removed")

    await runbook.finish_repair(STAYING)
    # The backups that are restored still hold what this erasure covers.
    erasures.append(await heir.erase(newcomer, "patient"))
    await runbook.restore_two()
    note("the network is recovered")

    for number, patient in enumerate(patients):
        await check_patient(folders[STAYING[number % len(STAYING)]], patient)
    wallet = (
        "--wallet",
        manager / "patients" / managed,
        "--passphrase-file",
        manager / "patients/passphrase",
    )
    own_chart = ("--patient", managed, "--purpose", "PATRQT", "--out", tmp_path / "chart")
    assert len((await command("records", "read", "--node", manager, *wallet, *own_chart))["records"]) == 3
    await complete_erasures(runbook, erasures)
    for name in STAYING:
        network.kill(name)
        check_stores(folders[name], patients)

    assert runbook.typed == {
        line for section in SECTIONS for block in blocks(section, "sh") for line in block
    }
    measured("durable records", sum(len(patient.kept) for patient in patients))
    measured("erased records", sum(len(patient.erased) for patient in patients))
