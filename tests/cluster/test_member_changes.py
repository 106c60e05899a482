"""`consilium apply` changes a running member: its staff, keys, operators, database and gateways."""

import json
import re
import shutil
from contextlib import contextmanager

import pytest

from consilium.cli.member.steps import network
from consilium.config.layout import node_config
from consilium.runtime.net.ports import Reservation
from tests.cluster.founded_network import Network
from tests.unit.cli.member.member_fixtures import between_passes, contents_of, error_of, write_member
from tests.unit.cli.node.database_fixtures import run

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

FOUNDERS = '[network]\nfounders = "network.toml"\n'


class Member:
    """A member's file, whose tables a test can replace, and its node."""

    def __init__(self, folder, name, ports, network=FOUNDERS):
        self.folder, self.node, self.name = folder, folder / "node", name
        self.head = f'name = "{name}"\naddress = "127.0.0.1:{ports[0]}"\n'
        self.base = f'{network}[p2p]\nhost = "127.0.0.1"\n[rpc]\nport = {ports[1]}\n'
        self.network = Network({name: self.node})
        self.write()

    def write(self, text=""):
        self.file = write_member(self.folder, self.base + text, self.head)

    def apply(self, *options):
        return run("apply", self.file, *options)

    def causes(self, *options):
        return [entry["for"] for entry in self.apply(*options)["waiting"]]

    @contextmanager
    def running(self):
        self.network.start(self.name)
        try:
            yield self
        finally:
            self.network.kill(self.name)


@pytest.fixture
def member(tmp_path, monkeypatch):
    """Provide the only founder of a network, with a running node."""
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", "a sentence of several words")
    (tmp_path / "network.toml").write_text(
        'name = "west"\nfounded = 2025-01-01\nmembers = ["node/card.json"]\n'
    )
    with Reservation(2) as reservation:
        founder = Member(tmp_path, "North", reservation.ports)
        assert (founder.causes(), founder.causes()) == (["member"], ["node"])
        reservation.yield_to_nodes()
        with founder.running():
            assert founder.causes("--wait", "2m") == []
            yield founder


def statuses(member):
    ledger = {
        entry["identity"]: entry["status"] for entry in run("staff", "list", "--node", member.node)["staff"]
    }
    logins = run("gateway", "staff", "list", "--node", member.node)
    assert len(ledger) == len(logins)
    return {person["subject"]: ledger[person["practitioner"]] == "active" for person in logins}


def test_staff_are_enrolled_and_suspended_but_never_reactivated(member):
    staff_file, wallet = member.folder / "staff.csv", member.folder / "lee.wallet"
    lee = run("keys", "create", "--out", wallet, "--role", "practitioner")["identity"]
    rows = [f"nurse{number},clinician,yes," for number in range(70)]
    everyone = "\n".join(["login,roles,active,practitioner", *rows, f"lee,clinician,yes,{lee}"])
    staff_file.write_text(everyone)
    member.write('[staff]\nfile = "staff.csv"')
    assert "identity.not_the_sponsor" in error_of("apply", member.file, status=1)
    run("keys", "enrol", "--node", member.node, "--wallet", wallet, "--role", "practitioner")
    member.apply()
    assert list(statuses(member).values()) == [True] * 71

    staff_file.write_text(
        everyone.replace("nurse0,clinician,yes", "nurse0,clinician,no").replace(rows[1], "")
    )
    result = member.apply()
    assert (result["changes"], "nurse1," in result["kept"][0]) == (
        ["Suspend nurse0, and end their logins."],
        True,
    )
    assert member.apply("--prune")["changes"] == ["Suspend nurse1, and end their logins."]
    run("staff", "suspend", lee, "--node", member.node, "--yes")

    staff_file.write_text(everyone)
    result = member.apply("--prune")
    assert (result["changes"], len(result["kept"])) == ([], 3)
    assert [login for login, is_active in statuses(member).items() if not is_active] == [
        "lee",
        "nurse0",
        "nurse1",
    ]

    exported_file = member.folder / "exported.toml"
    run("member", "export", member.node, "--out", exported_file)
    run("plan", exported_file, "--check", "--prune")
    member.write()
    assert member.apply("--prune")["changes"] == []


def test_a_waiting_run_does_not_suspend_a_reinstated_person(member, monkeypatch):
    staff_file = member.folder / "staff.csv"
    staff_file.write_text("login,roles,active\nomar,clinician,yes\n")
    member.write('[staff]\nfile = "staff.csv"\n[keys]\noperators = ["anna.json", "ben.json"]')
    member.apply()
    staff_file.write_text("login,roles,active\nomar,clinician,no\n")
    (omar,) = run("gateway", "staff", "list", "--node", member.node)
    reinstate = ("staff", "reinstate", omar["practitioner"], "--node", member.node, "--yes")
    between_passes(monkeypatch, lambda: None, lambda: run(*reinstate))
    assert "Suspend omar" in error_of("apply", member.file, "--until-done")
    assert statuses(member) == {"omar": True}


def test_until_done_does_not_succeed_while_the_first_backup_waits_for_a_restart(member):
    member.write('[backup]\ntarget = "backups"')
    result = run("apply", member.file, "--until-done", status=3)
    assert (result["waiting"][0]["for"], "A backup is due" in result["notes"][-1]) == ("restart", True)
    member.network.kill(member.name)
    member.network.start(member.name)
    assert member.apply("--until-done", "--wait", "2m")["changes"] == ["Take and verify the first backup."]


def test_mistyped_logins_can_be_corrected_and_leave_nobody_behind(member):
    staff_file, staff_table = member.folder / "staff.csv", '[staff]\nfile = "staff.csv"\n'
    staff_file.write_text("login,roles\nGrace,clinician\nomra,clinician\npetra,porter")
    member.write(staff_table + '[roles.porter]\ntitle = "Porter"\npurposes = ["HOPERAT"]')
    with pytest.MonkeyPatch.context() as patch:  # The first runs of a new member have no ledger either.
        patch.setattr(network, "connect", lambda run: None)
        member.apply()
    staff_file.write_text("login,roles\ngrace,clinician")
    grace = re.search("giving ([0-9a-f]{32})", error_of("apply", member.file))[1]
    rows = f"login,roles,practitioner,active\ngrace,clinician,{grace},yes\nomar,clinician,,yes\n"
    staff_file.write_text(rows + "petra,porter,,yes")
    kept = " ".join(member.apply()["kept"])
    assert ("the login Grace," in kept, "the login omra," in kept) == (True, True)

    member.write(staff_table)
    staff_file.write_text(rows + "petra,,,no")
    member.apply("--prune")
    assert statuses(member) == {"grace": True, "omar": True, "petra": False}

    # Petra still holds the removed role, which the exported file must not name.
    run("member", "export", member.node, "--out", member.folder / "exported.toml")
    run("plan", member.folder / "exported.toml", "--check", "--prune")


def sign(member, number, *options, key="offline.key"):
    request, signed = (member.folder / f"{name}-{number}.json" for name in ("request", "signed"))
    signed.unlink(missing_ok=True)
    arguments = (request, "--key-file", member.folder / key, "--out", signed, "--yes", *options)
    return run("keys", "offline", "sign", *arguments)["offline_key"]


def test_only_the_named_offline_key_is_registered_and_it_later_adds_a_key(member):
    member.write("[keys.offline]\n")
    assert member.causes() == ["offline key"]
    request = (member.folder / "request-1.json").read_bytes()
    assert member.apply()["changes"] == []
    assert (member.folder / "request-1.json").read_bytes() == request
    public_key = sign(member, 1, "--create")
    assert "public_key" in member.apply()["waiting"][0]["text"]
    member.write(f'[keys.offline]\npublic_key = "{public_key}"\n')
    sign(member, 1, "--create", key="other.key")
    assert "another key" in error_of("apply", member.file)
    sign(member, 1)
    assert member.causes() == []
    run("plan", member.file, "--check")

    member.write(
        '[keys.offline]\nonline = ["custody", "enrolment", "recording", "voting", "application:x"]\n'
    )
    result = member.apply()
    assert ("application:x" in result["changes"][0], "key for managed" in result["kept"][0]) == (True, True)
    sign(member, 2)
    assert member.apply()["changes"] == ["Switch to the new online keys."]
    member.write(f"[keys]\noperators = {json.dumps(accept(member, 'anna', 'ben'))}\n")
    assert member.causes() == ["vote"]
    member.write(f'[keys.offline]\npublic_key = "{"1" * 64}"\n')
    assert member.causes() == ["vote"]


def accept(member, *names):
    for name in names:
        wallet, acceptance = member.folder / f"{name}.wallet", member.folder / f"{name}.json"
        options = ("--institution", member.name, "--wallet", wallet, "--create", "--out", acceptance)
        run("operators", "accept", "--node", member.node, *options)
    return [f"{name}.json" for name in names]


def test_a_change_of_operators_waits_for_two_of_them(member):
    member.write('[keys]\noperators = ["anna.json", "ben.json"]\n')
    assert member.causes() == ["operators", "operators"]
    accept(member, "anna", "ben", "cem")
    assert member.causes() == []
    member.write('[keys]\noperators = ["anna.json", "cem.json"]\n')
    assert len(run("plan", member.file)["kept"]) == 1
    request = member.apply("--prune")["waiting"][0]["text"].split("approve ")[1].split()[0]
    for name in ("anna", "ben"):
        assert member.apply("--prune")["changes"] == []
        wallet = member.folder / f"{name}.wallet"
        run("operators", "approve", request, "--node", member.node, "--wallet", wallet, "--yes")
    run("plan", member.file, "--check")


def test_the_data_moves_to_postgresql_and_a_gateways_folder_follows_the_settings(member, postgresql):
    staff = '[[staff.people]]\nlogin = "grace"\nroles = ["clinician"]\n'
    member.write(staff)
    member.apply()
    text = f'{staff}[database]\nurl = "{postgresql.new_database()}"\n'
    text += '[gateways.east]\nfolder = "east"\nnode_url = "http://127.0.0.1:7200"\n'
    text += '[gateway]\nurl = "https://fhir.north.example/fhir"\n'
    member.write(text)
    assert set(member.causes()) == {"restart"}
    east = member.folder / "east"
    assert [person["subject"] for person in run("gateway", "staff", "list", "--node", east)] == ["grace"]
    contents = contents_of(east)
    assert (member.apply()["changes"], contents_of(east)) == ([], contents)
    member.write(text + "workers = 2\n[node]\nrequire_hybrid_calls = true\n")
    assert "gateway east" in run("plan", member.file)["changes"][-1]
    member.apply()
    assert (node_config(east).gateway.workers, node_config(east).node.require_hybrid_calls) == (2, True)
    member.write(text.replace('"east"', '"node"'))
    assert "belongs to a node" in error_of("apply", member.file)


def test_a_newcomer_joins_by_invitation(member):
    folder = member.folder / "south"
    folder.mkdir()
    with Reservation(2) as reservation:
        newcomer = Member(folder, "South", reservation.ports, '[network]\ninvitation = "south.invite"\n')
        newcomer.write('[[staff.people]]\nlogin = "grace"\nroles = ["clinician"]\n')
        assert newcomer.causes() == ["member"]
        run(
            "network",
            "invite",
            member.node,
            "--name",
            "South",
            "--observer",
            "--out",
            member.folder / "south.invite",
        )
        shutil.move(member.folder / "south.invite", folder)
        assert newcomer.causes() == ["node"]
        reservation.yield_to_nodes()
        with newcomer.running():
            assert newcomer.causes("--wait", "2m") == []
            assert statuses(newcomer) == {"grace": True}
            (folder / "south.invite").unlink()
            run("plan", newcomer.file, "--check")
