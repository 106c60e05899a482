"""`consilium gateway init` rejects what cannot work, and creates nothing then."""

from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from typer.testing import CliRunner

from consilium.cli.gateway import folder
from consilium.cli.main import app
from consilium.cli.member.member_file import stored_settings
from consilium.config.layout import CONFIG_FILE, WALLET_FILE
from consilium.config.loader import load_config, write_config
from consilium.config.outbound import outbound_of
from consilium.config.sections.node import NodeSection
from consilium.database.layout import ID_FILE
from tests.support.servers.certificates import self_signed

SHARED = '[database]\nurl = "postgresql://consilium@127.0.0.1/consilium"\n'


@pytest.mark.parametrize(
    ("configuration", "message"),
    [
        ("", "need PostgreSQL"),
        (SHARED, "load balancer's address"),
        (SHARED + '[gateway]\nurl = "https://fhir.example/fhir"\n', "start the node first"),
        ('[gateway]\nnode = "https://node.example"\n', "is a gateway's folder"),
    ],
)
def test_gateway_init_rejects_a_node_configuration_unsuitable_for_remote_gateways(
    tmp_path, configuration, message
):
    (tmp_path / CONFIG_FILE).write_text(configuration)
    words = ["init", str(tmp_path / "new"), "--node", str(tmp_path), "--node-url", "https://node.example"]
    done = CliRunner().invoke(app, ["gateway", *words, "--json"])
    assert (done.exit_code != 0, message in done.stdout) == (True, True), done.output
    assert not (tmp_path / "new").exists()


def init_gateway(tmp_path, monkeypatch, **sections):
    """Create a node's folder with these sections, run `gateway init`, and return both configurations."""
    settings = {
        "database": {"url": "postgresql://consilium@127.0.0.1/consilium"},
        "gateway": {"url": "https://fhir.example/fhir"},
        "intake": {"patients_folder": ""},
        **sections,
    }
    write_config(tmp_path / CONFIG_FILE, settings)
    config = load_config(tmp_path / CONFIG_FILE, {})
    for path in (
        config.genesis_path,
        config.token_path,
        config.ports_path,
        WALLET_FILE,
        ID_FILE,
        "proxy.secret",
    ):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text("content")
    monkeypatch.setattr(folder, "database_of", Mock())
    monkeypatch.setattr(folder.portal_address, "addresses", lambda config: ())
    words = ["init", str(tmp_path / "new"), "--node", str(tmp_path), "--node-url", "https://node.example"]
    result = CliRunner().invoke(app, ["gateway", *words])
    assert result.exit_code == 0, result.output
    return config, load_config(tmp_path / "new" / CONFIG_FILE, {})


def test_a_gateway_has_every_node_setting_that_does_not_describe_the_nodes_own_process(tmp_path, monkeypatch):
    shared_settings = {
        "name": "st-anna",
        "time_zone": "Europe/Berlin",
        "strict": True,
        "require_hybrid_calls": True,
        "require_hybrid_tls": True,
    }
    own_settings = {
        "role": "observer",
        "data_dir": "ledger",
        "key_file": "validator.key",
        "encrypt_key": True,
        "genesis_file": "network.json",
        "checking_processes": 3,
        "listeners": ["https://a.example", "https://b.example"],
        "listeners_ca_file": "listeners.pem",
        "erasure_check_s": 60,
    }
    node_settings = shared_settings | own_settings
    assert node_settings.keys() == msgspec.structs.asdict(NodeSection()).keys(), "Classify the new key."
    _, gateway_config = init_gateway(tmp_path, monkeypatch, node=node_settings)
    assert gateway_config.node == NodeSection(**shared_settings)


def test_a_gateway_has_the_profiles_of_the_hl7_senders(tmp_path, monkeypatch):
    intake = {"patients_folder": "", "hl7_senders": [{"application": "LAB", "time_zone": "Europe/Berlin"}]}
    node_config, gateway_config = init_gateway(tmp_path, monkeypatch, intake=intake)
    assert [sender.application for sender in gateway_config.intake.hl7_senders] == ["LAB"]
    assert gateway_config.intake == node_config.intake
    # `consilium apply` makes this comparison to decide whether the folder is current.
    settings, _ = folder.gateway_files(node_config, "https://node.example", None)
    assert stored_settings(gateway_config.folder)["intake"] == settings["intake"]


@pytest.mark.integration
def test_a_gateway_has_the_plan_definitions_and_the_files_that_application_settings_name(
    tmp_path, monkeypatch
):
    node_folder = tmp_path / "node"
    names = ("care-plans/asthma.json", "snapshot.json", "issuers/north.json", "patient-login.secret")
    for name in (*names, "../outside.json"):
        (node_folder / name).parent.mkdir(parents=True, exist_ok=True)
        (node_folder / name).write_text(name)
    (node_folder / "applications.toml").write_text(
        """
        [vaccination]
        trust_list = "snapshot.json"
        trusted = [
          {iss = "https://north.example", keys = "issuers/north.json"},
          {iss = "https://south.example", keys = "../outside.json"},
        ]
        [recovery]
        record_number_system = "urn:example:mrn"
        [recovery.patient_login]
        issuer = "https://login.example"
        client_id = "portal"
        claim = "mrn"
        client_secret = "patient-login.secret"
        """
    )
    _, gateway_config = init_gateway(node_folder, monkeypatch)
    for name in names:
        assert (gateway_config.folder / name).read_text() == name
    assert (gateway_config.folder / "patient-login.secret").stat().st_mode & 0o077 == 0
    assert not (gateway_config.folder / "../outside.json").exists()


def test_a_gateways_folder_has_the_nodes_proxy_and_application_settings(tmp_path, monkeypatch):
    certificate, _ = self_signed(tmp_path)
    (tmp_path / "applications.toml").write_text("content")
    proxy_settings = {"proxy": "http://proxy.example:3128", "proxy_user": "ledger", "ca_file": certificate}
    _, gateway_config = init_gateway(tmp_path, monkeypatch, outbound=proxy_settings)
    outbound = outbound_of(gateway_config)
    assert (outbound.proxy, outbound.user, outbound.password) == (
        "http://proxy.example:3128",
        "ledger",
        "content",
    )
    assert Path(outbound.ca_file).parent == tmp_path / "new"
    assert (tmp_path / "new/applications.toml").read_text() == "content"
