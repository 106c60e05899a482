"""The pages "Your first network" and "Run a node" work with their own commands."""

import asyncio
import json
import re

import pytest

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import load_config
from consilium.config.strict import require_safe_node
from consilium.runtime.net.ports import Reservation
from tests.architecture.docs_fixtures import code_blocks
from tests.cluster.founded_network import Network, wait_healthy, wait_visible
from tests.cluster.page_reader import PageReader

pytestmark = pytest.mark.extended

FIRST_NETWORK = "docs/tutorials/first-network.md"
INSTALL = "docs/guides/operators/install.md"
BUSY_MACHINE_FINDINGS = {"disk.slow", "store.full"}
"""Other tests can make the disk slow or nearly full, which is no fault of the page."""
SERVICE_ENVIRONMENT = {"CONSILIUM_NODE_STRICT": "true", "CONSILIUM_GATEWAY_DENY_UNASSIGNED": "true"}


def test_the_first_network_shares_a_record_and_proves_the_decision(tmp_path):
    start, record, denied_read, consent, show_log, prove = code_blocks(FIRST_NETWORK, "sh")
    (tmp_path / "ada.json").write_text(*code_blocks(FIRST_NETWORK, "json"))
    reader = PageReader(tmp_path, CONSILIUM_PASSPHRASE="a sentence of several words")

    def run_when_visible(commands, status=0):
        """A person types more slowly than the nodes exchange a block."""
        asyncio.run(wait_visible(*(tmp_path / "demo").glob("node-?")))
        return reader.run(commands, status)

    try:
        reader.run(start)
        reader.replacements["ID"] = re.search(r"identity\W+([0-9a-f]{32})", reader.run(record))[1]
        run_when_visible(denied_read, status=1)
        for command in consent.splitlines():
            run_when_visible(command)
        assert any("8867-4" in path.read_text() for path in (tmp_path / "chart").iterdir())
        log = json.loads(run_when_visible(f"{show_log.strip()} --json"))
        transactions = {entry["allow"]: entry["transaction"] for entry in log}
        assert set(transactions) == {False, True}
        reader.replacements["TRANSACTION"] = transactions[True]
        assert "ALLOW" in run_when_visible(prove)
    finally:
        reader.run("consilium cluster stop demo")


def test_an_operator_founds_a_network_and_backs_it_up(tmp_path):
    """The test skips the installation and systemd, which need root. `test_inviting.py` runs "Join a network"."""
    _, create, found, *_, choose_target, _, status, back_up = code_blocks(INSTALL, "sh")
    *take_backup, doctor = back_up.splitlines()
    network, reader = Network({"founder": tmp_path / "node"}), PageReader(tmp_path)
    with Reservation(2) as reservation:
        peer_address, rpc_address = (f"127.0.0.1:{port}" for port in reservation.ports)
        reader.replacements = {
            "node.st-anna.example:7100": f"{peer_address} --listen {peer_address} --rpc {rpc_address}",
            "/srv/backups/consilium": "backups",
        }
        reader.run(create + found + choose_target)
        require_safe_node(load_config(tmp_path / "node" / CONFIG_FILE, SERVICE_ENVIRONMENT))
        reservation.yield_to_nodes()
        network.start("founder")
        try:
            asyncio.run(wait_healthy(tmp_path / "node"))
            assert "1 of 1 connected, healthy" in reader.run(status)
            assert "Intact backups: 1" in reader.run("\n".join(take_backup))
            findings = json.loads(reader.run(f"{doctor} --json || test $? = 1"))["findings"]
            assert {finding["code"] for finding in findings} <= BUSY_MACHINE_FINDINGS
        finally:
            network.kill("founder")
