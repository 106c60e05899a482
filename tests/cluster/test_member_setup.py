"""Four members follow the page "Set up a member" from an empty folder to a hardened set-up and an outside allergy."""

import asyncio
import json
import os
import re
import signal
from contextlib import AsyncExitStack

import pytest

from consilium.cli.member.differences import differences
from consilium.cli.member.presets import PILOT_VERSIONS
from consilium.contracts.kernel.key_uses import USES
from consilium.contracts.people.protection import PROTECTIONS
from consilium.contracts.registry import SHARED
from consilium.runtime.files import write_atomically
from consilium.runtime.net.ports import Reservation
from consilium.runtime.retry import Retry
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
from tests.unit.gateway.protocols.smart.hospital import serving

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(900)]

_, APPLY, START, SEND, ACCEPT, SIGN, APPROVE, *_ = code_blocks(PAGE, "sh")
STEP_TIMEOUT_S = 240
BUSY_MACHINE_FINDINGS = {"disk.slow", "store.full"}
"""Other tests can make the disk slow or nearly full, which is no fault of the page."""


class Hospital(Staff):
    """One member's folder and processes. It counts the commands that its people type."""

    def __init__(self, index, folder, name, ports, backup_folder, issuer):
        super().__init__(index, ports[-1])
        self.folder, self.name, self.node = folder, name, folder / "node"
        self.file, self.command_count, self.child = folder / "member.toml", 0, None
        self.apply, self.output_file = None, folder / "apply.log"
        self.reader = PageReader(folder, CONSILIUM_PASSPHRASE="a sentence of several words")
        self.reader.replacements = {"'St. Anna'": f"'{name}'"}
        write_files(folder, name, ports, backup_folder, issuer)

    async def type(self, commands):
        """Run the page's commands. The test confirms with --yes where a person would answer a question."""
        self.command_count += len(commands.splitlines())
        confirmed = re.sub(r"^(.* (?:approve|sign|grant) .*)$", r"\1 --yes", commands, flags=re.MULTILINE)
        return await asyncio.to_thread(self.reader.run, confirmed)

    async def json(self, arguments):
        """Run a command that only the test needs, and return its result."""
        return json.loads(await asyncio.to_thread(self.reader.run, f"consilium {arguments} --json"))

    def begin_apply(self):
        """Start the command that the page leaves running. Its output goes to a file."""
        self.command_count += len(APPLY.splitlines())
        self.apply = self.reader.start(APPLY, self.output_file)

    async def wait_for_output(self, pattern):
        """Return the match once `apply` has printed it."""

        async def search():
            has_ended, output = self.apply.poll() is not None, self.output_file.read_text()
            match = re.search(pattern, output)
            assert match or not has_ended, output
            return match

        match = await Retry(first_s=0.2, max_s=0.5, within_s=STEP_TIMEOUT_S).poll(search)
        assert match, self.output_file.read_text()
        return match

    def start(self):
        """Stand in for `systemctl`, which needs root."""
        self.command_count += len(START.splitlines())
        self.child = processes.start_node(self.node, owned=True)

    def stop(self):
        if self.apply is not None:
            self.apply.terminate()
            self.apply.wait(WITHIN_S)
        if self.child is not None:
            self.child.mark.send(signal.SIGKILL)
            self.child.wait(WITHIN_S)

    async def harden(self):
        await self.wait_for_output("keys offline sign request-1.json")
        await self.type(ACCEPT)
        (offline_key,) = re.findall(r"\b[0-9a-f]{64}\b", await self.type(SIGN))
        text = self.file.read_text().replace('public_key = ""', f'public_key = "{offline_key}"')
        write_atomically(self.file, text.encode())
        self.reader.replacements["REQUEST"] = (await self.wait_for_output(r"operators approve (\w+)"))[1]
        waiting = await self.json("apply member.toml")
        assert (waiting["changes"], [entry["for"] for entry in waiting["waiting"]]) == ([], ["operators"])
        await self.type(APPROVE)
        await self.wait_for_output("The member matches its file")
        assert await asyncio.to_thread(self.apply.wait, WITHIN_S) == 0
        keys = await self.json("keys online list --node node")
        assert keys["offline_key"] == offline_key
        new_keys = {key["uses"][0]: key["key"] for key in keys["keys"] if len(key["uses"]) == 1}
        assert sorted(new_keys) == list(USES)
        return new_keys["recording"]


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


async def test_four_hardened_members_share_an_allergy_after_seven_commands_each(tmp_path):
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
        for hospital in hospitals:
            stack.callback(hospital.stop)
            hospital.begin_apply()
        for sender in hospitals:
            await sender.wait_for_output("Send .*card.json to the other members")
            for receiver in hospitals:
                card = (sender.node / "card.json").read_bytes()
                write_atomically(receiver.folder / f"{sender.folder.name}.json", card)
        assert (
            len({(await hospital.wait_for_output(r"chain id is (\w{64})"))[1] for hospital in hospitals}) == 1
        )
        reservation.yield_to_nodes()
        for hospital in hospitals:
            (hospital.folder / "recovery.key").unlink()
            hospital.start()
        for hospital in hospitals:
            await wait_healthy(hospital.node)
        for hospital in hospitals:
            await hospital.wait_for_output("Enrol grace, omar and petra")
            await hospital.wait_for_output("first backup")

        rules = await command("governance", "rules", "--node", north.node)
        versions = {rule["name"]: rule["version"] for rule in rules["in_force"]}
        assert {name: versions.get(name, 0) for name in PILOT_VERSIONS} == PILOT_VERSIONS
        assert (versions["shared"], versions["claims"], "recovery" in versions) == (max(SHARED), 3, True)

        recording_keys = await asyncio.gather(*(hospital.harden() for hospital in hospitals))
        for hospital, key in zip(hospitals, recording_keys, strict=True):
            await wait_status(hospital.node, lambda status, key=key: status["wallet"]["key"] == key)
        assert [hospital.command_count for hospital in hospitals] == [7] * 4
        patient = await see_the_outside_allergy(provider, st_anna, north)
        async with session_at(st_anna.node) as session:
            assert await session.state(PROTECTIONS, bytes.fromhex(patient)) is not None
        assert await command("governance", "list", "--node", north.node) == []
        for hospital in hospitals:
            assert await asyncio.to_thread(differences, hospital.node) == []
            assert not (hospital.folder / "recovery.key").exists()

        exported_file = tmp_path / "exported.toml"
        await command("member", "export", north.node, "--out", exported_file)
        plan = await command("plan", exported_file, "--prune", "--check")
        assert (plan["changes"], plan["waiting"], plan["kept"]) == ([], [], [])

        (north.folder / "network.toml").write_text(FOUNDERS_FILE + "[applications]\ntrials = 1\n")
        result = await command("apply", north.file)
        assert (result["kept"], "now gives another genesis" in result["notes"][-1]) == ([], True)
        (waiting,) = result["waiting"]
        assert (waiting["for"], "switch trials --version 1" in waiting["text"]) == ("vote", True)
        report = json.loads(await st_anna.type("consilium doctor node --json || test $? = 1"))
        assert {finding["code"] for finding in report["findings"]} <= BUSY_MACHINE_FINDINGS
