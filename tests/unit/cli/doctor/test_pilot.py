"""`doctor` reports each missing item of the pilot's list, and fails for it only if the member runs a pilot."""

from types import SimpleNamespace

import pytest

from consilium.cli.doctor import pilot, staff
from consilium.cli.doctor.registrations import Authority, Registrations
from consilium.cli.member.presets import PILOT_VERSIONS
from consilium.cli.member.record import RECORD_FOLDER, Record, write_record
from consilium.config import backup_status, safeguards, strict
from consilium.config.loader import load_config, write_config
from consilium.node.backup.keys import create_recovery_key

SETTINGS = {
    "node": {"strict": True, "require_hybrid_calls": True, "require_hybrid_tls": True},
    "rpc": {"portal_port": 7400, "require_token": True},
    "custodian": {"wallet_file": "wallet", "passphrase_command": ["vault"]},
    "backup": {"target": "s3://backups/north"},
    "intake": {"screen_letters": True},
    "gateway": {"deny_unassigned": True, "audit_log": True},
    "login": {"issuer": "https://login.north.example", "check_with_provider": True},
    "outbound": {"proxy": "http://proxy.north.example:3128"},
}
VERSIONS = {"recovery": 1, "claims": 3}
REGISTRATIONS = Registrations(frozenset({"privacy-officer"}), frozenset({"clinician"}), has_drug_table=True)


def member(
    tmp_path, versions=VERSIONS, validators=4, registrations=REGISTRATIONS, has_issuer=True, **sections
):
    """Return a running member that follows the guide, except for the arguments."""
    folder = tmp_path / "node"
    folder.mkdir()
    (folder / "wallet").touch()
    values = {name: {**SETTINGS.get(name, {}), **sections.get(name, {})} for name in {*SETTINGS, *sections}}
    write_config(folder / "consilium.toml", values)
    return SimpleNamespace(
        folder=folder,
        config=load_config(folder / "consilium.toml", {}),
        is_pilot=False,
        status={
            "rules": {"in_force": versions},
            "validators": [{"institution": index} for index in range(validators)],
        },
        registrations=registrations,
        authority=Authority([], None, has_operators=False, has_issuer=has_issuer),
    )


def test_a_member_that_follows_the_guide_has_no_gap(tmp_path):
    assert pilot.gaps(member(tmp_path)) == []


@pytest.mark.parametrize(
    ("changes", "expected_words", "is_refused"),
    [
        ({"gateway": {"audit_log": False}}, "no audit log", True),
        ({"backup": {"target": "../backups"}}, "node's own disk", True),
        ({"backup": {"endpoint": "http://s3.north.example"}}, "backup.endpoint", True),
        ({"s3": {"bucket": "records", "endpoint": "http://s3.north.example"}}, "s3.endpoint", True),
        ({"database": {"url": "postgresql://db.north.example/consilium"}}, "database.url", True),
        ({"gateway": {"host": "0.0.0.0", "url": "https://fhir.north.example/fhir"}}, "gateway.host", True),
        ({"telemetry": {"traces_url": "http://otel.north.example"}}, "telemetry.traces_url", True),
        ({"login": {"issuer": ""}}, "[login] issuer", True),
        ({"witnesses": {"origin": "north.example"}}, "[witnesses] origin", True),
        ({"registrations": REGISTRATIONS._replace(patient_apps=("diary",))}, "client diary", True),
        ({"login": {"check_with_provider": False}}, "disabled user", False),
        ({"node": {"require_hybrid_tls": False}}, "require_hybrid_tls", False),
        ({"rpc": {"portal_port": 0}}, "portal_port", False),
        ({"custodian": {"passphrase_command": [], "passphrase_file": "passphrase"}}, "keys protect", False),
        ({"registrations": REGISTRATIONS._replace(has_drug_table=False)}, "drug table", False),
        ({"registrations": REGISTRATIONS._replace(given_roles=frozenset())}, "privacy-officer", False),
        (
            {"registrations": REGISTRATIONS._replace(given_roles={"privacy-officer", "console.operator"})},
            "alone",
            False,
        ),
        ({"registrations": None}, "could not be checked", False),
        ({"versions": {**dict.fromkeys(PILOT_VERSIONS, 1), **VERSIONS}}, "questions, rewards, trials", False),
        ({"versions": {**VERSIONS, "claims": 2}}, "claim marks", False),
        ({"versions": {}}, "receptionists", False),
        ({"validators": 3}, "at least 4", False),
        ({"has_issuer": False}, "role issuer", False),
    ],
)
def test_each_gap_is_reported_and_strict_mode_still_starts(tmp_path, changes, expected_words, is_refused):
    node = member(tmp_path, **changes)
    (warning,) = pilot.warnings(node)
    assert expected_words in warning
    assert (list(pilot.pilot_requirements(node)), strict.folder_problems(node.config)) == ([], [])
    (node.folder / RECORD_FOLDER).mkdir()
    write_record(node.folder, Record(preset="pilot"))
    findings = [finding.detail for finding in pilot.pilot_requirements(node)]
    assert (findings, pilot.warnings(node)) == (([warning], []) if is_refused else ([], [warning]))


def test_only_the_pilot_option_demands_the_rpc_token(tmp_path):
    node = member(tmp_path, rpc={"require_token": False})
    (node.folder / RECORD_FOLDER).mkdir()
    write_record(node.folder, Record(preset="pilot"))
    (warning,) = pilot.warnings(node)
    assert (list(pilot.pilot_requirements(node)), "require_token" in warning) == ([], True)
    node.is_pilot = True
    assert [finding.detail for finding in pilot.pilot_requirements(node)] == [warning]


def test_a_trial_node_is_checked_only_on_request(tmp_path):
    node = member(tmp_path, node={"strict": False})
    (node.folder / "applications.toml").write_text("[recovery.patient_login]\napproves = true\n")
    assert (list(pilot.pilot_requirements(node)), pilot.warnings(node)) == ([], [])
    node.is_pilot = True
    strict_mode, patient_login = pilot.pilot_requirements(node)
    assert "strict" in strict_mode.detail
    assert "patient_login" in patient_login.detail


def test_a_recovery_key_is_reported_until_it_has_left_the_disk(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    node, recorded_path, nearby_path = (
        member(tmp_path),
        tmp_path / "safe" / "secret",
        tmp_path / "recovery.key",
    )
    recorded_path.parent.mkdir()
    node.config.data_dir.mkdir()
    backup_status.update_status(node.config.data_dir, recovery_key=str(recorded_path))
    (node.folder / "node.key").write_text("00" * 32)
    for path in (recorded_path, nearby_path):
        create_recovery_key(path)
        (warning,) = pilot.warnings(node)
        assert str(path) in warning
        path.unlink()
    assert pilot.warnings(node) == []


def test_connections_on_this_machine_and_to_timestamp_authorities_need_no_tls(tmp_path):
    witnesses = {"origin": "north", "timestamp_url": "http://tsa.example", "timestamp_ca_file": "tsa.pem"}
    node = member(tmp_path, witnesses=witnesses, backup={"endpoint": "http://127.0.0.1:9000"})
    assert safeguards.missing_safeguards(node.config) == []


def test_a_group_with_an_unknown_role_is_a_finding(tmp_path):
    node = member(tmp_path, login={"group_roles": ["wards=clinician", "doctors=", "billing=clerk"]})
    (finding,) = staff.group_roles(node)
    assert "billing gives nothing" in finding.detail
