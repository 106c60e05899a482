"""The institution's wallet opens with a passphrase from a command or from a key in a PKCS#11 token."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.client import wallet as wallets
from consilium.client.wallet.file import LOCAL_COST
from consilium.config.editor import change_config
from consilium.config.institution_wallet import InstitutionWallet, open_wallet
from consilium.config.layout import CONFIG_FILE, node_config
from consilium.config.wallet_passphrase import wallet_passphrase
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime import files
from tests.support.running.preloaded import forking_script

pytestmark = pytest.mark.integration

SOFTHSM = Path("/usr/lib/softhsm/libsofthsm2.so")
FIRST = "the first passphrase"


@pytest.fixture
def folder(tmp_path):
    ceremony.make_folder(
        tmp_path / "node",
        "west",
        ceremony.NodeEndpoints("127.0.0.1:7100", ("127.0.0.1", 0)),
        FIRST,
        passphrase_file="passphrase",
        cost=LOCAL_COST,
    )
    files.create_secret(tmp_path / "node" / "passphrase", FIRST)
    return tmp_path / "node"


def consilium(*arguments):
    return CliRunner().invoke(app, [str(one) for one in arguments])


def with_command(folder, *command, timeout_s=30):
    config = node_config(folder)
    changes = {
        "passphrase_file": "",
        "passphrase_command": list(command),
        "passphrase_command_timeout_s": timeout_s,
    }
    return msgspec.structs.replace(config, custodian=msgspec.structs.replace(config.custodian, **changes))


def test_a_passphrase_command_replaces_the_file_for_the_cli_and_a_running_process(folder):
    running, secret = InstitutionWallet.of(node_config(folder)), "$HOME; a, b and `c`"
    for _ in range(2):
        done = consilium("keys", "protect", folder, "--", "printf", "%s\\n", secret)
        assert done.exit_code == 0, done.output
    assert not (folder / "passphrase").exists()
    assert wallets.load(folder / "institution.wallet", secret).identity == running.identity
    running.reload_if_changed()
    assert running.problem == ""
    shown = consilium("keys", "show", folder / "institution.wallet", "--json")
    assert json.loads(shown.stdout)["identity"] == running.identity.hex()
    assert "keys protect" in consilium("keys", "passphrase", folder).output

    assert consilium("keys", "protect", folder, "--", "false").exit_code != 0
    assert consilium("keys", "protect", folder, "--in-folder").exit_code == 0
    assert open_wallet(node_config(folder)).identity == running.identity
    assert node_config(folder).custodian.passphrase_command == []


def test_a_passphrase_command_with_varying_output_is_refused_and_changes_nothing(folder):
    done = consilium("keys", "protect", folder, "--", "sh", "-c", "echo the secret of request $$")
    assert "sh prints a different passphrase each time" in " ".join(done.output.split())
    assert wallet_passphrase(node_config(folder)) == FIRST
    wallets.load(folder / "institution.wallet", FIRST)


@pytest.mark.parametrize(
    ("command", "timeout_s", "problem"),
    [
        (["sh", "-c", "echo hunter2; exit 3"], 30, "sh exited with status 3"),
        (["true"], 30, "true printed nothing"),
        (["./missing"], 30, "./missing cannot be run: No such file or directory"),
        (["yes", "hunter2"], 30, "yes must print at most 1024 bytes of UTF-8"),
        (["sleep", "600"], 1, "sleep did not finish within 1 s"),
        (["printenv", "CONSILIUM_PASSPHRASE"], 30, "printenv exited with status 1"),
    ],
)
def test_a_failing_command_is_reported_without_its_output(folder, monkeypatch, command, timeout_s, problem):
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", "hunter2")
    with pytest.raises(Refused) as refused:
        wallet_passphrase(with_command(folder, *command, timeout_s=timeout_s))
    assert (refused.value.code, refused.value.detail) == ("wallet.command_failed", problem)


def test_configuring_two_passphrase_sources_is_refused(folder):
    with pytest.raises(Refused, match="at most one of passphrase_file"):
        change_config(folder / CONFIG_FILE, {"custodian.passphrase_command": ["true"]})


@pytest.mark.skipif(
    not (shutil.which("softhsm2-util") and SOFTHSM.exists()), reason="SoftHSM is not installed"
)
def test_a_copied_wallet_does_not_open_without_the_pkcs11_token(folder, tmp_path):
    def token(name):
        (tmp_path / name).mkdir()
        (settings := tmp_path / f"{name}.conf").write_text(f"directories.tokendir = {tmp_path / name}\n")
        environment = {**os.environ, "SOFTHSM2_CONF": str(settings), "CONSILIUM_PKCS11_PIN": "123456"}
        command = [
            "softhsm2-util",
            "--init-token",
            "--free",
            "--label",
            "west",
            "--pin",
            "123456",
            "--so-pin",
            "654321",
        ]
        subprocess.run(command, env=environment, check=True, capture_output=True, timeout=60)
        return environment

    def run(environment, *arguments):
        command = [forking_script(), *map(str, arguments), "--json"]
        return subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=120, check=False
        )

    own, other = token("own"), token("other")
    protect = ["keys", "protect", folder, "--pkcs11-module", SOFTHSM, "--pkcs11-token", "west"]
    assert run(own, *protect).returncode == 0
    assert not (folder / "passphrase").exists()
    protect[protect.index(SOFTHSM)] = os.path.relpath(SOFTHSM)
    assert run(own, *protect, "--pkcs11-key", "second").returncode == 0
    assert Path(node_config(folder).custodian.pkcs11_module).is_absolute()
    assert run(own, "database", "check", folder).returncode == 0
    show = ["keys", "show", folder / "institution.wallet"]
    assert "identity" in json.loads(run(own, *show).stdout)
    for environment, code, problem in (
        (other, "wallet.no_token", "NoSuchKey"),
        ({**own, "CONSILIUM_PKCS11_PIN": "000000"}, "wallet.pin_refused", "PinIncorrect"),
    ):
        refused = run(environment, *show)
        assert code in refused.stdout
        assert problem in refused.stdout
    assert "refused a PIN earlier" in run(own, *show).stdout
    (folder / "pin-refused").unlink()
    assert run(own, *show).returncode == 0
