"""`plan` and `apply` on a member whose node is stopped."""

import json
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from typer.testing import CliRunner

from consilium.cli.doctor import pilot
from consilium.cli.main import app
from consilium.cli.member.differences import differences
from consilium.cli.member.run import Run
from consilium.cli.member.steps import network
from consilium.client.wallet import Wallet
from consilium.config.layout import node_config
from consilium.config.loader import Peer
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from tests.unit.cli.member.member_fixtures import HEAD, between_passes, contents_of, error_of, write_member
from tests.unit.cli.node.database_fixtures import new_node, run

pytestmark = [pytest.mark.integration, pytest.mark.extended]

NETWORK = '[network]\nfounders = "network.toml"\n[backup]\ntarget = "backups"\n'
STAFF = '[staff]\nfile = "staff.csv"\n'
EXTRAS = """[gateway]
workers = 2
[[intake.hl7_senders]]
application = "LAB"
[roles.porter]
title = "Porter"
purposes = ["HOPERAT"]
[clients.lab]
name = "Laboratory"
answers = "grace"
archive = true
secret_file = "lab.secret"
[applications.recovery]
invitation_days = 3
"""
FULL = 'tables = ["drugs.csv"]\n' + NETWORK + STAFF + EXTRAS


@pytest.fixture
def file(tmp_path):
    (tmp_path / "network.toml").write_text(
        'name = "west"\nfounded = 2025-01-01\nmembers = ["node/card.json"]\n'
    )
    (tmp_path / "staff.csv").write_text(
        "login,name,roles\ngrace,Grace,clinician\nomar,Omar,porter clinician\n"
    )
    (tmp_path / "drugs.csv").write_text("rxcui,schedule\n1049621,CII\n")
    (tmp_path / "lab.secret").write_text("a long secret of the laboratory\n")
    (tmp_path / "lab.secret").chmod(0o600)
    return write_member(tmp_path, FULL)


def settle(file):
    """Apply the file until the node has joined. The first run writes the card that the second one needs."""
    return [*run("apply", file)["changes"], *run("apply", file)["changes"]]


def roles_of(file, login):
    return run("gateway", "staff", "roles", login, "--node", file.with_name("node"))["roles"]


def test_a_card_names_a_peer_whose_address_the_node_has_learned(file):
    settle(file)
    card = ceremony.make_card("Lake", "lake.example:7100", SigningKey(bytes(32)), Wallet.create("Lake"))
    (file.parent / "lake.json").write_bytes(ceremony.card_to_json(card))
    ceremony.add_peers(node_config(file.with_name("node")), [Peer(card.node_key, card.address)])
    write_member(file.parent, FULL.replace("[network]\n", '[network]\ncards = ["lake.json"]\n'))
    assert run("apply", file)["changes"] == ["Reach Lake at lake.example:7100."]
    assert node_config(file.with_name("node")).p2p.peers == [card.peer]
    assert run("plan", file)["changes"] == []


def test_plan_changes_nothing_and_says_what_apply_then_does(file):
    for cause in ("member", "node"):
        contents = contents_of(file.parent)
        plan = run("plan", file, "--check", status=1)
        assert contents_of(file.parent) == contents
        result = run("apply", file)
        assert result["changes"] == plan["changes"]
        assert [entry["for"] for entry in result["waiting"]] == [cause]
    (file.parent / "recovery.key").unlink()
    (file.parent / "lab.secret").unlink()
    contents = contents_of(file.parent)
    assert run("apply", file)["changes"] == run("plan", file, "--check")["changes"] == []
    assert contents_of(file.parent) == contents
    config = node_config(file.with_name("node"))
    assert (config.gateway.workers, config.intake.hl7_senders[0].application) == (2, "LAB")
    assert config.rpc.require_token
    assert roles_of(file, "omar") == ["clinician", "porter"]
    assert run("apply", file, "--wait", "1s", status=3)["waiting"][0]["for"] == "node"
    assert run("apply", file, "--until-done", "--wait", "1s", status=3)["waiting"][0]["for"] == "node"
    assert run("apply", file, "--until-done", "--prune", status=2)["error"]["code"] == "cli.bad_value"


def test_a_run_that_is_interrupted_after_every_change_reaches_the_same_member(file, monkeypatch):
    change = Run.change

    def change_and_stop(self, sentences, action):
        change(self, sentences, action)
        if sentences and not self.is_dry:
            raise KeyboardInterrupt

    monkeypatch.setattr(Run, "change", change_and_stop)
    changes = []
    while run("plan", file)["changes"]:
        changes += run("apply", file, status=130)["changes"]
        assert len(set(changes)) == len(changes)
    monkeypatch.undo()
    assert any("Join the network" in sentence for sentence in changes)
    assert run("apply", file)["changes"] == []
    assert (roles_of(file, "grace"), "Grace" in (file.parent / "node/staff.txt").read_text()) == (
        ["clinician"],
        True,
    )


def test_nothing_is_removed_without_prune(file):
    settle(file)
    folder = file.with_name("node")
    (file.parent / "staff.csv").write_text("login,roles\ngrace,clinician\nomar,clinician\n")
    write_member(file.parent, NETWORK + STAFF)
    contents, result = contents_of(file.parent), run("apply", file)
    assert (result["changes"], len(result["kept"])) == ([], 7)
    assert contents_of(file.parent) == contents
    assert differences(folder) == result["kept"]

    assert len(run("apply", file, "--prune")["changes"]) == 7
    assert differences(folder) == []
    assert (roles_of(file, "omar"), node_config(folder).gateway.workers) == (["clinician"], 1)
    assert (
        run("gateway", "clients", "list", "--node", folder)
        == run("terminology", "list", "--node", folder)
        == []
    )
    assert node_config(folder).backup.target == str(file.parent / "backups")


def edit(path, old, new):
    path.write_text(path.read_text().replace(old, new))


@pytest.mark.parametrize("options", [["--until-done"], ["--wait", "1m"]])
def test_a_waiting_run_joins_from_a_late_founders_file_only_if_it_has_a_chain_id(file, monkeypatch, options):
    path = file.with_name("network.toml")
    text = path.read_text()
    path.unlink()
    between_passes(monkeypatch, lambda: path.write_text(text))
    result = run("apply", file, *options, status=3)
    assert (result["chain_id"], f"{path} has changed" in result["notes"][-1]) == (None, True)

    chain_id = run("plan", file)["chain_id"]
    path.unlink()
    between_passes(monkeypatch, lambda: path.write_text(f'{text}chain_id = "{chain_id}"'))
    assert run("apply", file, *options, status=3)["chain_id"] == chain_id


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        ("staff.csv", "Grace,clinician", "Grace,porter"),
        ("member.toml", "workers = 2", "workers = 3"),
        ("network.toml", "west", "east"),
    ],
)
def test_a_waiting_run_applies_no_draft(file, monkeypatch, name, old, new):
    path = file.with_name(name)
    between_passes(monkeypatch, lambda: edit(path, old, new))
    result = run("apply", file, "--until-done", status=3)
    assert (result["chain_id"], f"{path} has changed" in result["notes"][-1]) == (None, True)
    assert (roles_of(file, "grace"), node_config(file.with_name("node")).gateway.workers) == (
        ["clinician"],
        2,
    )


@pytest.mark.parametrize(
    ("command", "change"),
    [
        ("gateway staff roles omar porter", "Give omar the role clinician."),
        ("gateway clients remove lab", "Register the client lab (Laboratory)."),
        ("node set gateway.workers=3", "Set gateway.workers to 2."),
    ],
)
def test_a_waiting_run_reverts_no_change_by_hand(file, monkeypatch, command, change):
    settle(file)
    between_passes(monkeypatch, lambda: run(*command.split(), "--node", file.with_name("node")))
    error = run("apply", file, "--until-done", status=2)["error"]
    assert (error["code"], change in json.dumps(error)) == ("config.differs", True)
    assert run("plan", file)["changes"] == [change]


def test_with_json_a_waiting_run_prints_each_change_once_on_standard_error(file, monkeypatch):
    between_passes(monkeypatch, lambda: None, lambda: None)
    result = CliRunner().invoke(app, ["apply", str(file), "--until-done", "--json"])
    outcome = json.loads(result.stdout)
    assert (result.exit_code, outcome["chain_id"] is None) == (3, False)
    for sentence in (*outcome["changes"], outcome["waiting"][0]["text"]):
        assert result.stderr.count(sentence) == 1


def test_a_node_with_another_genesis_is_reported_and_can_join_again(file):
    settle(file)
    folder, path = file.with_name("node"), file.with_name("network.toml")
    path.write_text(path.read_text() + 'sharing = "opt-in"\n')
    result = run("apply", file)
    assert "now gives another genesis" in result["kept"][0]
    run("plan", file, "--check", status=1)
    for name in ("genesis.json", "data"):
        (folder / name).rename(file.with_name(name))
    rejoined = run("apply", file)
    assert (rejoined["kept"], rejoined["institution"]) == ([], result["institution"])
    assert rejoined["chain_id"] not in (None, result["chain_id"])
    assert roles_of(file, "grace") == ["clinician"]


def test_a_removed_login_is_not_added_again(file):
    settle(file)
    folder = file.with_name("node")
    run("gateway", "staff", "remove", "omar", "--node", folder)
    result = run("apply", file)
    assert (result["changes"], "omar was removed" in result["kept"][0]) == ([], True)
    assert [person["subject"] for person in run("gateway", "staff", "list", "--node", folder)] == ["grace"]
    (file.parent / "staff.csv").write_text("login,roles\nOMAR,clinician\n")
    assert "known as omar" in error_of("apply", file)


def test_removing_a_login_says_how_to_stop_a_personal_wallet(file):
    settle(file)
    folder = str(file.with_name("node"))
    ids = {
        person["subject"]: person["practitioner"]
        for person in run("gateway", "staff", "list", "--node", folder)
    }
    output = CliRunner().invoke(app, ["gateway", "staff", "remove", "omar", "--node", folder]).output
    assert f"consilium staff suspend {ids['omar']}" in " ".join(output.split())


def test_a_run_without_the_ledger_names_those_whom_it_cannot_suspend(file):
    settle(file)
    (file.parent / "staff.csv").write_text("login,roles,active\ngrace,clinician,no\n")
    assert run("apply", file)["waiting"][-1]["text"].endswith("the access of grace.")
    assert run("plan", file, "--prune")["waiting"][-1]["text"].endswith("the access of grace and omar.")


def test_an_empty_spreadsheet_does_not_suspend_everyone(file):
    settle(file)
    (file.parent / "staff.csv").write_text("login,name,roles\n")
    assert "lists nobody" in error_of("apply", file, "--prune")


def test_a_client_cannot_name_a_person_who_left_before_the_first_run(file):
    (file.parent / "staff.csv").write_text("login,roles,active\ngrace,clinician,no\n")
    assert "neither a staff member's login" in error_of("apply", file)
    assert not file.with_name("node").exists()


def test_doctor_reports_a_change_by_hand_until_apply_undoes_it(file):
    settle(file)
    folder = file.with_name("node")
    node = SimpleNamespace(folder=folder, config=node_config(folder))
    run("gateway", "staff", "roles", "omar", "porter", "--node", folder)
    (finding,) = pilot.member_file(node)
    assert (finding.code, finding.detail) == ("config.differs", "Give omar the role clinician.")
    run("apply", file)
    assert list(pilot.member_file(node)) == []


def test_doctor_does_not_report_an_outage_as_a_difference(file, monkeypatch):
    settle(file)
    status = {"healthy": False, "height": 38, "reason": "waiting for North"}
    monkeypatch.setattr(network, "target", lambda _: SimpleNamespace(status=AsyncMock(return_value=status)))
    assert "waiting for North" in run("plan", file)["waiting"][0]["text"]
    assert differences(file.with_name("node")) == []


def test_a_late_mistake_prevents_the_earlier_changes(file):
    settle(file)
    write_member(file.parent, FULL.replace("workers = 2", "workers = 3").replace('"grace"', '"nobody"'))
    contents = contents_of(file.parent)
    assert "nobody" in error_of("apply", file)
    assert contents_of(file.parent) == contents
    with pytest.raises(Refused, match="nobody"):
        differences(file.with_name("node"))


def test_changed_entries_replace_the_stored_ones(file):
    settle(file)
    (file.parent / "drugs.csv").write_text("rxcui,schedule\n1049621,IV\n")
    (file.parent / "staff.csv").write_text("login,name,roles\ngrace,Dr. Lee,clinician porter\n")
    text = "built_in_rules = false\n" + FULL.replace("Laboratory", "Lab").replace('"LAB"', '"RIS"')
    write_member(file.parent, text, HEAD.replace("7100", "7111"))
    changes = " ".join(run("apply", file)["changes"])
    for expected in (
        "RIS",
        "7111",
        "Replace the table",
        "rules off",
        "Dr. Lee",
        "role porter",
        "Change the client",
    ):
        assert expected in changes
    assert run("plan", file)["changes"] == []
    assert node_config(file.with_name("node")).p2p.port == 7111


@pytest.mark.parametrize(
    ("name", "old", "new", "expected"),
    [
        ("member.toml", '"North"', '"South"', "is the node of North"),
        ("member.toml", "[gateway]", '[node]\ndata_dir = "elsewhere"\n[gateway]', "move the files"),
        ("network.toml", "west", "east", "founding.already_joined"),
    ],
)
def test_the_file_cannot_turn_a_member_into_another_one(file, name, old, new, expected):
    settle(file)
    path = file.with_name(name)
    path.write_text(path.read_text().replace(old, new))
    assert expected in error_of("apply", file)


def test_a_missing_folder_gets_no_second_identity(file):
    settle(file)
    assert "mount its disk" in error_of("apply", file, "--node", file.with_name("unmounted"))
    assert not file.with_name("unmounted").exists()


def test_a_folder_from_node_init_is_taken_over_with_its_keys(tmp_path):
    folder = new_node(tmp_path / "node")
    card = (folder / "card.json").read_bytes()
    assert differences(folder) == []
    assert run("apply", write_member(tmp_path, "[log]\nlevel = 'debug'"))["changes"] == [
        'Set log.level to "debug".'
    ]
    assert (folder / "card.json").read_bytes() == card
    assert not node_config(folder).rpc.require_token


def test_the_wallets_passphrase_moves_to_a_program(tmp_path):
    command = [sys.executable, "-c", "print('a passphrase from the secret manager')"]
    file = write_member(tmp_path, f"[custodian]\npassphrase_command = {command!r}")
    institution = run("apply", file)["institution"]
    assert not (tmp_path / "node/passphrase").exists()
    plan = run("plan", file)
    assert (plan["changes"], plan["institution"]) == ([], institution)
