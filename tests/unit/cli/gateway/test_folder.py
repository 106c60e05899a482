"""`consilium gateway init` rejects what cannot work, and creates nothing then."""

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.config.layout import CONFIG_FILE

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
