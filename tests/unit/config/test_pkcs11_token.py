"""A wrong PIN reaches the token only once, however often the processes restart."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pkcs11
import pytest

from consilium.config.layout import CONFIG_FILE, PIN_REFUSED_FILE, node_config
from consilium.config.loader import write_config
from consilium.config.pkcs11_token import token_passphrase
from consilium.ledger.errors import Refused


@pytest.fixture
def token(monkeypatch):
    """Replace the PKCS#11 library with a token that records its logins."""
    token = MagicMock(flags=pkcs11.TokenFlag.LOGIN_REQUIRED)
    token.open.return_value.__enter__.return_value.get_key.return_value.sign.return_value = b"\x01"
    monkeypatch.setattr(pkcs11, "lib", lambda _: Mock(get_token=Mock(return_value=token)))
    monkeypatch.setenv("CONSILIUM_PKCS11_PIN", "123456")
    return token


@pytest.fixture
def config(tmp_path):
    write_config(tmp_path / CONFIG_FILE, {"custodian": {"pkcs11_module": "token.so", "pkcs11_token": "west"}})
    return node_config(tmp_path)


def refusal_of(config):
    with pytest.raises(Refused) as raised:
        token_passphrase(config)
    return raised.value


@pytest.mark.parametrize("error", [pkcs11.PinIncorrect, pkcs11.PinLenRange, pkcs11.PinLocked])
def test_a_refused_pin_is_not_tried_again_until_the_operator_deletes_the_file(config, token, error):
    marker_path, token.open.side_effect = config.folder / PIN_REFUSED_FILE, error
    with ThreadPoolExecutor(4) as pool:
        refusals = list(pool.map(refusal_of, [config] * 8))
    assert token.open.call_count == 1
    assert {refusal.code for refusal in refusals} == {"wallet.pin_refused"}
    assert all(f"delete {marker_path}" in refusal.detail for refusal in refusals)
    assert marker_path.read_bytes() == b""
    token.open.side_effect = None
    marker_path.unlink()
    assert token_passphrase(config) == "01"


def test_a_token_that_was_disconnected_is_tried_again(config, token):
    token.open.side_effect = pkcs11.DeviceRemoved
    assert refusal_of(config).code == "wallet.no_token"
    token.open.side_effect = None
    assert token_passphrase(config) == "01"


def test_the_tokens_last_attempt_is_never_used(config, token):
    token.flags |= pkcs11.TokenFlag.USER_PIN_FINAL_TRY
    assert "one more wrong PIN" in refusal_of(config).detail
    token.open.assert_not_called()


def test_separate_gateways_try_a_wrong_pin_once_between_them(token, tmp_path):
    def refuse(**_):
        token.flags |= pkcs11.TokenFlag.USER_PIN_COUNT_LOW  # Like SoftHSM, it never reports a last attempt.
        raise pkcs11.PinIncorrect

    token.open.side_effect, codes = refuse, []
    settings = {
        "custodian": {"pkcs11_module": "token.so", "pkcs11_token": "west"},
        "gateway": {"node": "https://node.west.example:7200"},
    }
    for name in ("first", "second", "third"):
        (folder := tmp_path / name).mkdir()
        write_config(folder / CONFIG_FILE, settings)
        codes.append(refusal_of(node_config(folder)).code)
    assert codes == ["wallet.pin_refused", "wallet.no_token", "wallet.no_token"]
    assert token.open.call_count == 1
    token.flags, token.open.side_effect = pkcs11.TokenFlag.LOGIN_REQUIRED, None
    assert token_passphrase(node_config(folder)) == "01"


def test_a_node_starts_although_somebody_else_gave_a_wrong_pin(config, token):
    token.flags |= pkcs11.TokenFlag.USER_PIN_COUNT_LOW
    assert token_passphrase(config) == "01"


def test_a_refusal_that_cannot_be_remembered_says_so(config, token, monkeypatch):
    token.open.side_effect = pkcs11.PinIncorrect
    monkeypatch.setattr(Path, "touch", Mock(side_effect=OSError(30, "Read-only file system")))
    refusal = refusal_of(config)
    assert refusal.code == "wallet.pin_refused"
    assert "before any restart" in refusal.detail
