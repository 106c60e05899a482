"""`consilium gateway init` rejects what cannot work, and creates nothing then."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from typer.testing import CliRunner

from consilium.cli.gateway import folder
from consilium.cli.main import app
from consilium.config.layout import CONFIG_FILE, WALLET_FILE
from consilium.config.loader import load_config, write_config
from consilium.config.outbound import outbound_of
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


def test_a_gateways_folder_has_the_nodes_proxy_and_application_settings(tmp_path, monkeypatch):
    certificate, _ = self_signed(tmp_path)
    settings = {
        "database": {"url": "postgresql://consilium@127.0.0.1/consilium"},
        "gateway": {"url": "https://fhir.example/fhir"},
        "intake": {"patients_folder": ""},
        "outbound": {"proxy": "http://proxy.example:3128", "proxy_user": "ledger", "ca_file": certificate},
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
        "applications.toml",
    ):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text("content")
    monkeypatch.setattr(folder, "database_of", Mock())
    monkeypatch.setattr(folder.portal_address, "addresses", lambda config: ())
    words = ["init", str(tmp_path / "new"), "--node", str(tmp_path), "--node-url", "https://node.example"]
    result = CliRunner().invoke(app, ["gateway", *words])
    assert result.exit_code == 0, result.output
    outbound = outbound_of(load_config(tmp_path / "new" / CONFIG_FILE, {}))
    assert (outbound.proxy, outbound.user, outbound.password) == (
        "http://proxy.example:3128",
        "ledger",
        "content",
    )
    assert Path(outbound.ca_file).parent == tmp_path / "new"
    assert (tmp_path / "new/applications.toml").read_text() == "content"
