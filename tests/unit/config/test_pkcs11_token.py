"""Tokens of different makes yield a passphrase, and a wrong PIN reaches a token only once."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pkcs11
import pytest
from pkcs11 import Attribute
from pkcs11.attributes import AttributeMapper

from consilium.cli.gateway import wallet
from consilium.cli.gateway.wallet import gateway_wallet
from consilium.config import pkcs11_token
from consilium.config.layout import CONFIG_FILE, PIN_REFUSED_FILE, node_config
from consilium.config.loader import write_config
from consilium.config.pkcs11_token import token_passphrase
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry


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


@pytest.mark.integration
@pytest.mark.parametrize("database_url", ["postgresql"], indirect=True)
def test_gateways_that_start_together_try_a_wrong_pin_once(token, tmp_path, database_url, monkeypatch):
    monkeypatch.setattr(pkcs11_token, "_LOGIN", nullcontext())  # Each thread stands for a process.
    all_logging_in = threading.Barrier(3)

    def refuse(**_):
        with suppress(threading.BrokenBarrierError):
            all_logging_in.wait(timeout=0.7)
        token.flags |= pkcs11.TokenFlag.USER_PIN_COUNT_LOW
        raise pkcs11.PinIncorrect

    def start(name):
        (folder := tmp_path / name).mkdir()
        settings = {
            "custodian": {"wallet_file": "west.wallet", "pkcs11_module": "token.so", "pkcs11_token": "west"},
            "gateway": {"node": "https://node.west.example:7200"},
            "database": {"url": database_url},
        }
        write_config(folder / CONFIG_FILE, settings)
        with pytest.raises(Refused) as raised:
            gateway_wallet(node_config(folder))
        return raised.value.code

    token.open.side_effect = refuse
    with ThreadPoolExecutor(3) as pool:
        codes = sorted(pool.map(start, ("first", "second", "third")))
    assert codes == ["wallet.no_token", "wallet.no_token", "wallet.pin_refused"]
    assert token.open.call_count == 1


@pytest.mark.integration
@pytest.mark.parametrize("database_url", ["postgresql"], indirect=True)
def test_a_gateway_whose_login_hangs_loses_its_turn(tmp_path, database_url, monkeypatch):
    monkeypatch.setattr(wallet, "TURN_S_MAX", 0.2)
    monkeypatch.setattr(wallet, "TURN_POLL", Retry(first_s=0.05, max_s=0.05, within_s=5.0))
    settings = {
        "custodian": {"pkcs11_module": "token.so", "pkcs11_token": "west"},
        "database": {"url": database_url},
    }
    write_config(tmp_path / CONFIG_FILE, settings)
    logins = []

    def log_in(config, prompt):
        logins.append(config)
        # The first login does not end before a second gateway has started.
        return gateway_wallet(config) if len(logins) == 1 else "the second gateway's wallet"

    monkeypatch.setattr(wallet.InstitutionWallet, "of", log_in)
    assert gateway_wallet(node_config(tmp_path)) == "the second gateway's wallet"


def test_a_node_starts_although_somebody_else_gave_a_wrong_pin(config, token):
    token.flags |= pkcs11.TokenFlag.USER_PIN_COUNT_LOW
    assert token_passphrase(config) == "01"


def test_a_refusal_that_cannot_be_remembered_says_so(config, token, monkeypatch):
    token.open.side_effect = pkcs11.PinIncorrect
    monkeypatch.setattr(Path, "touch", Mock(side_effect=OSError(30, "Read-only file system")))
    refusal = refusal_of(config)
    assert refusal.code == "wallet.pin_refused"
    assert "before any restart" in refusal.detail


YUBIHSM_ATTRIBUTES = {
    Attribute[name] for name in ("CLASS", "KEY_TYPE", "ID", "LABEL", "TOKEN", "SIGN", "VERIFY", "EXTRACTABLE")
}
"""The attributes that `parse_hmac_template` in yubihsm-shell accepts for a new key."""


@pytest.fixture
def empty_session(token):
    session = token.open.return_value.__enter__.return_value
    session.get_key.side_effect = pkcs11.NoSuchKey
    return session


def accept_only_hmac_keys(session, known_attributes, *, is_private=True):
    """Let a session check the attributes that python-pkcs11 sends, and return the key that it generates."""
    key = MagicMock(**{"sign.return_value": b"\x02", "__getitem__.return_value": is_private})

    def generate_key(_, bits, *, label, store, capabilities, mechanism, template):
        defaults = AttributeMapper().secret_key_template(
            capabilities=capabilities, id_=None, label=label, store=store
        )
        attributes = defaults | {Attribute.VALUE_LEN: bits // 8} | template
        key.attributes = {name: value for name, value in attributes.items() if value is not pkcs11.DEFAULT}
        if key.attributes.get(Attribute.KEY_TYPE) != pkcs11.KeyType.SHA256_HMAC:
            raise pkcs11.TemplateIncomplete
        if not key.attributes.keys() <= known_attributes:
            raise pkcs11.AttributeTypeInvalid
        return key

    session.generate_key.side_effect = generate_key
    return key


@pytest.mark.parametrize("known_attributes", [set(Attribute), YUBIHSM_ATTRIBUTES], ids=["all", "few"])
def test_a_token_that_refuses_a_generic_secret_gets_an_hmac_key(config, empty_session, known_attributes):
    key = accept_only_hmac_keys(empty_session, known_attributes)
    assert token_passphrase(config, create=True) == "02"
    assert key.attributes[Attribute.EXTRACTABLE] is False
    assert key.attributes.get(Attribute.SENSITIVE, False) is (Attribute.SENSITIVE in known_attributes)


def test_a_key_that_works_without_the_pin_is_destroyed(config, empty_session):
    key = accept_only_hmac_keys(empty_session, YUBIHSM_ATTRIBUTES, is_private=False)
    with pytest.raises(Refused, match="without its PIN"):
        token_passphrase(config, create=True)
    key.destroy.assert_called_once()


@pytest.mark.parametrize("error", [pkcs11.MechanismInvalid, pkcs11.TemplateInconsistent])
def test_a_token_without_hmac_is_refused_with_an_alternative(config, empty_session, error):
    empty_session.generate_key.side_effect = error
    with pytest.raises(Refused, match=r"HMAC.*a command that prints a passphrase"):
        token_passphrase(config, create=True)
