"""The commands for the machine without a network sign what they show, with a key in a file or in a token."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from typer.testing import CliRunner

from consilium.cli.identity.key_files import AddedKey, KeyFile, read_key_file
from consilium.cli.main import app
from consilium.contracts.network.offline_key import statement_digest
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from tests.support.running.preloaded import forking_script

pytestmark = pytest.mark.integration

SOFTHSM = Path("/usr/lib/softhsm/libsofthsm2.so")
CHAIN_ID, INSTITUTION = b"c" * 32, b"i" * 16
NEW_KEY = AddedKey("ab" * 32, ["recording", "voting"], 1_900_000_000_000, "00" * 64)


@pytest.fixture
def request_file(tmp_path):
    path = tmp_path / "request.json"
    KeyFile("change", CHAIN_ID.hex(), INSTITUTION.hex(), 2, ("cd" * 32,), (NEW_KEY,)).write(path)
    return path


def run(*arguments):
    environment = {"CONSILIUM_PASSPHRASE": "a sentence of several words"}
    return CliRunner().invoke(app, ["keys", "offline", *map(str, arguments)], env=environment)


def is_signed_by(path, key):
    statement = read_key_file(path).statement(CHAIN_ID)
    digest = statement_digest(chain_id=CHAIN_ID, institution=INSTITUTION, sequence=2, change=statement.change)
    return verify(bytes.fromhex(key), digest, statement.signature)


def test_a_key_file_signs_a_request_only_after_it_is_shown_and_confirmed(tmp_path, request_file):
    location, signed_file = ("--key-file", tmp_path / "offline.key"), tmp_path / "signed.json"
    key = run("create", *location).stdout.split()[-1]
    assert "wallet.exists" in run("create", *location, "--json").stdout
    unconfirmed = run("sign", request_file, *location, "--out", signed_file)
    assert f"Revoke key {'cd' * 32}." in unconfirmed.stderr
    assert f"Allow key {'ab' * 32} to write and read records, and vote until 2030" in unconfirmed.stderr
    assert unconfirmed.exit_code != 0
    assert not signed_file.exists()
    assert run("sign", request_file, *location, "--out", signed_file, "--yes").exit_code == 0
    assert is_signed_by(signed_file, key)
    with pytest.raises(Refused, match="wrong_network"):
        read_key_file(signed_file).statement(b"x" * 32)
    with pytest.raises(Refused, match="not signed"):
        read_key_file(request_file).statement(CHAIN_ID)


@pytest.mark.parametrize("change", [{"revoke": ["\x1b[2J"]}, {"note": "harmless"}, {"sequence": -1}])
def test_a_malformed_request_is_refused(request_file, change):
    request_file.write_text(json.dumps(json.loads(request_file.read_text()) | change))
    with pytest.raises(Refused, match=r"cli\.bad_value"):
        read_key_file(request_file)


@pytest.mark.skipif(
    not (shutil.which("softhsm2-util") and SOFTHSM.exists()), reason="SoftHSM is not installed"
)
def test_a_key_in_a_pkcs11_token_signs_a_request(tmp_path, request_file):
    (tmp_path / "tokens").mkdir()
    (settings := tmp_path / "softhsm.conf").write_text(f"directories.tokendir = {tmp_path / 'tokens'}\n")
    environment = {**os.environ, "SOFTHSM2_CONF": str(settings), "CONSILIUM_PKCS11_PIN": "123456"}
    initialise = "softhsm2-util --init-token --free --label safe --pin 123456 --so-pin 654321"
    subprocess.run(initialise.split(), env=environment, check=True, capture_output=True, timeout=60)

    def run_with_token(*arguments, pin="123456"):
        words = [
            "keys",
            "offline",
            *arguments,
            "--pkcs11-module",
            SOFTHSM,
            "--pkcs11-token",
            "safe",
            "--json",
        ]
        process = subprocess.run(
            [forking_script(), *map(str, words)],
            env=environment | {"CONSILIUM_PKCS11_PIN": pin},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        return json.loads(process.stdout)

    sign = ("sign", request_file, "--out", tmp_path / "signed.json", "--yes")
    assert run_with_token(*sign)["error"]["code"] == "wallet.no_token"
    key = run_with_token("create")["offline_key"]
    assert run_with_token("create")["error"]["code"] == "wallet.exists"
    assert "PinIncorrect" in json.dumps(run_with_token(*sign, pin="000000"))
    assert run_with_token(*sign)["offline_key"] == key
    assert is_signed_by(tmp_path / "signed.json", key)
