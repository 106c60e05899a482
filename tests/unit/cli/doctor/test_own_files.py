"""A folder that is damaged in one way has one finding, and what the doctor says to type mends it."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from consilium.client.wallet import Wallet
from consilium.config.layout import node_config
from consilium.config.node_key_file import encrypt_if_configured
from consilium.node.stores.disk import note_contradiction
from consilium.runtime.clock import CLOCK_VARIABLE
from consilium.runtime.locks import folder_lock
from consilium.testkit.cluster.folder import create_cluster

pytestmark = [pytest.mark.integration, pytest.mark.extended]


def edit(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new, 1))


def test_a_healthy_node_has_no_findings(sick: Any) -> None:
    assert sick.findings() == []


def test_a_node_that_runs_in_another_container_has_no_findings(sick: Any) -> None:
    """Only its lock is seen from here."""
    with folder_lock(sick.config.data_dir / "chain"):
        assert sick.findings() == []


def test_doctor_suggests_removing_a_misspelt_setting(sick: Any) -> None:
    edit(sick.file, "[rpc]\n", "[rpc]\nprot = 7200\n")
    sick.is_healed("config.unknown_key", types="consilium node set")


def test_doctor_suggests_resetting_an_invalid_setting(sick: Any) -> None:
    edit(sick.file, "# connections_max = 512", "connections_max = 0")
    sick.is_healed("config.invalid_value", types="consilium node set")


def test_doctor_suggests_commenting_out_a_malformed_toml_line(sick: Any) -> None:
    edit(sick.file, "[rpc]\n", "[rpc]\nport 7200\n")
    sick.is_healed("config.malformed", types="sed")


def test_doctor_suggests_unsetting_an_unknown_environment_variable(sick: Any) -> None:
    sick.monkeypatch.setenv("CONSILIUM_RPC_PROT", "7200")
    sick.is_healed("config.unknown_key", types="unset")


def test_doctor_suggests_unsetting_a_malformed_test_clock(sick: Any, tmp_path: Path) -> None:
    (tmp_path / "clock.json").write_text("{}")
    sick.monkeypatch.setenv(CLOCK_VARIABLE, str(tmp_path / "clock.json"))
    sick.is_healed("clock.malformed", types="unset")


@pytest.mark.parametrize("name", ["node.key", "rpc.token"])
def test_doctor_suggests_chmod_for_a_world_readable_secret(sick: Any, name: str) -> None:
    (sick.folder / name).chmod(0o644)
    sick.is_healed("config.insecure_file", types="chmod")


def test_doctor_suggests_chmod_for_a_world_readable_turn_secret(sick: Any) -> None:
    edit(sick.file, "# relay_urls = []", 'relay_urls = ["turns:[::1]:5349?transport=tcp"]')
    secret = sick.folder / "relay.secret"
    secret.write_text("between us")
    secret.chmod(0o644)
    sick.is_healed("config.insecure_file", types="chmod")


def test_doctor_suggests_chown_for_files_of_another_user(sick: Any) -> None:
    """As root this is tried for real; else the machine is read as if a file were another's."""
    lost = sick.config.data_dir / "chain" / "CURRENT"
    if os.geteuid() == 0:
        os.chown(lost, 12_345, -1)
        sick.is_healed("store.no_rights", types="chown -R root")
        return
    used = sick.tool("sudo")
    sick.reads(user_of=lambda path: 0 if path == lost and not used.exists() else os.geteuid())
    sick.is_healed("store.no_rights", types="sudo chown -R")


def test_group_writable_files_of_another_user_are_not_reported(sick: Any) -> None:
    """Such as the folder of a volume that a container was given."""
    shared = sick.config.data_dir / "chain"
    shared.chmod(0o770)
    (sick.config.data_dir / "lost+found").mkdir()
    others = (shared, sick.config.data_dir / "lost+found")
    sick.reads(user_of=lambda path: 12_345 if path in others else os.geteuid())
    assert sick.findings() == []


def test_doctor_suggests_rerunning_as_the_nodes_owner(sick: Any) -> None:
    """Whatever else they would see is theirs and not the node's."""
    sick.reads(user=12_345)
    (finding,) = sick.findings()
    assert finding.code == "store.no_rights"
    assert finding.command.startswith("sudo -u ")


def test_doctor_suggests_configuring_an_existing_passphrase_file(sick: Any) -> None:
    edit(sick.file, 'passphrase_file = "passphrase"', "")
    sick.is_healed("config.missing", types="custodian.passphrase_file")


def test_doctor_suggests_typing_the_passphrase_if_no_file_has_it(sick: Any) -> None:
    """The next start is from the shell in which it was typed."""
    edit(sick.file, 'passphrase_file = "passphrase"', "")
    secret = (sick.folder / "passphrase").read_text().strip()
    (sick.folder / "passphrase").unlink()
    (finding,) = sick.findings()
    assert finding.code == "config.missing"
    sick.type(finding.command, secret)
    assert sick.findings() == []


def is_healed_by_the_networks_genesis(sick: Any, code: str) -> None:
    """The operator must fetch the file: the doctor offers no copy from a folder next to the node's."""
    assert [(one.code, one.command) for one in sick.findings()] == [(code, "")]
    shutil.copy(sick.folder.parent / "genesis.json", sick.folder)
    assert sick.findings() == []


def test_doctor_reports_a_missing_genesis(sick: Any) -> None:
    sick.config.genesis_path.unlink()
    is_healed_by_the_networks_genesis(sick, "config.missing")


def test_doctor_reports_a_malformed_genesis(sick: Any) -> None:
    edit(sick.config.genesis_path, '"time_ms"', '"time"')
    is_healed_by_the_networks_genesis(sick, "genesis.malformed")


def test_doctor_reports_the_genesis_of_another_network(sick: Any, tmp_path: Path) -> None:
    create_cluster(tmp_path / "other", 1)
    shutil.copy(tmp_path / "other" / "genesis.json", sick.folder)
    is_healed_by_the_networks_genesis(sick, "store.wrong_chain")


def test_doctor_suggests_the_folder_that_really_holds_the_stores(sick: Any) -> None:
    edit(sick.file, '# data_dir = "data"', 'data_dir = "date"')
    sick.is_healed("store.missing", types="node.data_dir=data")


def test_doctor_suggests_mounting_a_disk_that_fstab_lists(sick: Any) -> None:
    """What lies on it is not to be made anew."""
    used, chain = sick.tool("mount"), sick.config.data_dir / "chain"
    away = chain.rename(sick.folder.parent / "disk")
    chain.mkdir()
    sick.reads(user=0, disks=lambda: f"# disks\n/dev/sdb1 {chain} ext4 defaults 0 2\n")
    (finding,) = sick.findings()
    assert (finding.code, finding.command) == ("store.missing", f"mount {chain}")
    sick.type(finding.command)
    assert used.read_text() == f"{chain}\n"
    chain.rmdir()
    away.rename(chain)
    assert sick.findings() == []


def test_no_resync_is_suggested_for_an_empty_folder_that_may_be_unmounted(sick: Any) -> None:
    promise = sick.config.data_dir / "promise"
    shutil.rmtree(promise)
    promise.mkdir()
    (finding,) = sick.findings()
    assert finding.command == ""
    assert "not mounted" in finding.detail


def test_doctor_suggests_a_resync_for_a_damaged_chain(sick: Any) -> None:
    (sick.config.data_dir / "chain" / "CURRENT").unlink()
    sick.is_healed("store.corrupt", types="consilium node resync")


def test_doctor_suggests_a_resync_for_a_lost_vote_log(sick: Any) -> None:
    shutil.rmtree(sick.config.data_dir / "promise")
    sick.is_healed("promise.missing", types="consilium node resync")


def test_doctor_suggests_a_resync_for_a_chain_that_the_network_contradicts(sick: Any) -> None:
    note_contradiction(sick.config, "another state at height 7")
    sick.is_healed("chain.contradicted", types="consilium node resync")


@pytest.mark.parametrize("left", [0, 400, 900])
def test_doctor_reports_a_truncated_configuration(sick: Any, left: int) -> None:
    """What is left can be read, and defaults would stand for the rest: nobody would keep the institution's shares."""
    whole = sick.file.read_text("utf-8")
    sick.file.write_text(whole[: whole.rfind("\n", 0, left) + 1], "utf-8")
    sick.is_healed("config.cut_off", types="custodian.wallet_file=institution.wallet")


def test_a_node_configured_without_a_wallet_has_no_findings(sick: Any) -> None:
    edit(sick.file, 'wallet_file = "institution.wallet"', '# wallet_file = ""')
    edit(sick.file, 'passphrase_file = "passphrase"', "")
    assert sick.findings() == []


def test_doctor_checks_the_password_file_of_the_outbound_proxy(sick: Any) -> None:
    edit(sick.file, '# proxy_user = ""', 'proxy_user = "consilium"')
    secret = sick.folder / "proxy.secret"
    secret.write_text("password")
    secret.chmod(0o644)
    sick.is_healed("config.insecure_file", types="chmod")


def test_doctor_checks_that_the_nodes_key_is_encrypted_and_opens(sick: Any) -> None:
    edit(sick.file, "[node]\n", "[node]\nencrypt_key = true\n")
    config = node_config(sick.config.folder)
    plain_text = config.key_path.read_text()
    assert [finding.code for finding in sick.findings()] == ["config.key_not_encrypted"]
    assert config.key_path.read_text() == plain_text
    encrypt_if_configured(config, None, config.key_path)
    assert sick.findings() == []
    config.key_path.write_text(plain_text)
    encrypt_if_configured(config, Wallet.create("Lake", "institution"), config.key_path)
    assert [finding.code for finding in sick.findings()] == ["config.key_not_opened"]
