"""Four members follow the page "Set up a member" from an empty folder to a hardened set-up and an outside allergy."""

import asyncio
import json
import os
import re
import shutil
import signal
from contextlib import AsyncExitStack

import pytest

from consilium.cli.member.differences import differences
from consilium.cli.member.presets import PILOT_VERSIONS
from consilium.contracts.kernel.key_uses import USES
from consilium.contracts.people.protection import PROTECTIONS
from consilium.contracts.registry import SHARED
from consilium.runtime.net.ports import Reservation
from consilium.testkit.cluster import processes
from tests.architecture.docs_fixtures import code_blocks
from tests.cluster.endpoint import endpoint_at
from tests.cluster.founded_network import (
    WITHIN_S,
    command,
    session_at,
    wait_healthy,
    wait_status,
)
from tests.cluster.page_reader import PageReader
from tests.installed.hospitals import (
    FOUNDERS_FILE,
    MIRELA,
    NAMES_BY_CARD,
    PAGE,
    PORTS_PER_MEMBER,
    RefreshingProvider,
    Staff,
    other_disk,
    write_files,
)
from tests.unit.gateway.smart.hospital import serving

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(900)]

_, CREATE, JOIN, START, ENROL, SEND, ACCEPT, SIGN, ADOPT, *_ = code_blocks(PAGE, "sh")
BUSY_MACHINE_FINDINGS = {"disk.slow", "store.full"}
"""Other tests can make the disk slow or nearly full, which is no fault of the page."""


class Hospital(Staff):
    """One member's folder and processes. It counts the commands that its people type."""

    def __init__(self, index, folder, name, ports, backup_folder, issuer):
        super().__init__(index, ports[-1])
        self.folder, self.name, self.node = folder, name, folder / "node"
        self.file, self.command_count, self.child = folder / "member.toml", 0, None
        self.reader = PageReader(folder, CONSILIUM_PASSPHRASE="a sentence of several words")
        self.reader.replacements = {"'St. Anna'": f"'{name}'"}
        write_files(folder, name, ports, backup_folder, issuer)

    async def type(self, commands):
        """Run the page's commands. The test confirms with --yes where a person would answer a question."""
        self.command_count += len(commands.splitlines())
        confirmed = re.sub(r"^(.* (?:approve|sign|grant) .*)$", r"\1 --yes", commands, flags=re.MULTILINE)
        return await asyncio.to_thread(self.reader.run, confirmed)

    def start(self):
        """Stand in for `systemctl`, which needs root."""
        self.command_count += len(START.splitlines())
        self.child = processes.start_node(self.node, owned=True)

    def stop(self):
        if self.child is not None:
            self.child.mark.send(signal.SIGKILL)
            self.child.wait(WITHIN_S)

    async def harden(self):
        await self.type(ACCEPT)
        (offline_key,) = re.findall(r"\b[0-9a-f]{64}\b", await self.type(SIGN))
        self.file.write_text(
            self.file.read_text().replace('public_key = ""', f'public_key = "{offline_key}"')
        )
        apply, *approvals = ADOPT.splitlines()
        self.reader.replacements["REQUEST"] = re.search(r"operators approve (\w+)", await self.type(apply))[1]
        waiting = await command("apply", self.file)
        assert (waiting["changes"], [entry["for"] for entry in waiting["waiting"]]) == ([], ["operators"])
        await self.type("\n".join(approvals))
        keys = await command("keys", "online", "list", "--node", self.node)
        assert keys["offline_key"] == offline_key
        new_keys = {key["uses"][0]: key["key"] for key in keys["keys"] if len(key["uses"]) == 1}
        assert sorted(new_keys) == list(USES)
        await wait_status(self.node, lambda status: status["wallet"]["key"] == new_keys["recording"])


async def everyone(hospitals, commands):
    return await asyncio.gather(*(hospital.type(commands) for hospital in hospitals))


async def see_the_outside_allergy(provider, st_anna, north):
    """Follow the page's steps 4 and 6 with the hardened keys, and return the patient's account at St. Anna."""
    async with AsyncExitStack() as stack:
        for hospital in (st_anna, north):
            endpoint = await stack.enter_async_context(endpoint_at(hospital.node, None, os.environ))
            await hospital.log_in(stack, provider, endpoint.url, hospital.node)
        (st_anna.folder / "admission.hl7").write_text(st_anna.admission(MIRELA, "Penicillin"))
        st_anna.reader.replacements |= {"/opt/consilium/bin/": "", "2575": str(st_anna.mllp_port)}
        assert "MSA|AA" in await st_anna.type(SEND)
        account_at_st_anna, account_at_north = await st_anna.account(MIRELA), await north.admit(MIRELA)
        await north.wait_for_allergies(account_at_north)
        await north.choose(account_at_north, "agreed")
        await north.wait_for_allergies(account_at_north, "Penicillin")
    return account_at_st_anna


async def test_four_hardened_members_share_an_allergy_after_ten_commands_each(tmp_path):
    provider = RefreshingProvider()
    async with AsyncExitStack() as stack:
        provider.issuer = await stack.enter_async_context(serving(provider.routes()))
        backups, reservation = (
            stack.enter_context(other_disk(tmp_path)),
            stack.enter_context(Reservation(4 * PORTS_PER_MEMBER)),
        )
        hospitals = [
            Hospital(
                index, tmp_path / card, name, reservation.ports[index::4], backups / card, provider.issuer
            )
            for index, (card, name) in enumerate(NAMES_BY_CARD.items())
        ]
        st_anna, north = hospitals[:2]
        await everyone(hospitals, CREATE)
        for sender in hospitals:
            for receiver in hospitals:
                shutil.copy(sender.node / "card.json", receiver.folder / f"{sender.folder.name}.json")
        outputs = await everyone(hospitals, JOIN)
        assert len({re.search(r"chain id is (\w{64})", output)[1] for output in outputs}) == 1
        reservation.yield_to_nodes()
        for hospital in hospitals:
            (hospital.folder / "recovery.key").unlink()
            hospital.start()
            stack.callback(hospital.stop)
        for hospital in hospitals:
            await wait_healthy(hospital.node)
        for output in await everyone(hospitals, ENROL):
            assert "Enrol grace, omar and petra" in output
            assert "first backup" in output

        rules = await command("governance", "rules", "--node", north.node)
        versions = {rule["name"]: rule["version"] for rule in rules["in_force"]}
        assert {name: versions.get(name, 0) for name in PILOT_VERSIONS} == PILOT_VERSIONS
        assert (versions["shared"], versions["claims"], "recovery" in versions) == (max(SHARED), 3, True)

        for hospital in hospitals:
            await hospital.harden()
        assert [hospital.command_count for hospital in hospitals] == [10] * 4
        patient = await see_the_outside_allergy(provider, st_anna, north)
        async with session_at(st_anna.node) as session:
            assert await session.state(PROTECTIONS, bytes.fromhex(patient)) is not None
        assert await command("governance", "list", "--node", north.node) == []
        for hospital in hospitals:
            assert await asyncio.to_thread(differences, hospital.node) == ["Take a backup with the new keys."]
            assert not (hospital.folder / "recovery.key").exists()

        await command("backup", "create", north.node)  # The timer does this every night.
        await command("apply", st_anna.file)
        exported_file = tmp_path / "exported.toml"
        await command("member", "export", north.node, "--out", exported_file)
        plan = await command("plan", exported_file, "--prune", "--check")
        assert (plan["changes"], plan["waiting"], plan["kept"]) == ([], [], [])

        (north.folder / "network.toml").write_text(FOUNDERS_FILE + "[applications]\ntrials = 1\n")
        (waiting,) = (await command("apply", north.file))["waiting"]
        assert (waiting["for"], "switch trials --version 1" in waiting["text"]) == ("vote", True)
        report = json.loads(await st_anna.type("consilium doctor node --json || test $? = 1"))
        assert {finding["code"] for finding in report["findings"]} <= BUSY_MACHINE_FINDINGS
