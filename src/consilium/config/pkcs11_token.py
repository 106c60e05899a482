"""Derive a wallet's passphrase from a key in a PKCS#11 token, such as a hardware security module.

The passphrase is the HMAC-SHA-256 of a fixed message under a secret key that the token generated and never exports.
A copy of the node's folder therefore opens only on a machine that can log in to the token.

Source: OASIS PKCS #11 Cryptographic Token Interface, version 2.40 (CKM_GENERIC_SECRET_KEY_GEN, CKM_SHA256_HMAC).
"""

from __future__ import annotations

import os
import threading
from typing import TYPE_CHECKING, Any, Final

from consilium.ledger.errors import Refused
from consilium.runtime.files import read_secret
from consilium.runtime.hardening import PIN_VARIABLE

if TYPE_CHECKING:
    from consilium.config.loader import Config

KEY_BITS: Final = 256
MESSAGE: Final = b"consilium/wallet-passphrase/1"

_LOGIN: Final = threading.Lock()
"""The lock that serialises logins, because a token allows only one login for each process."""


def token_passphrase(config: Config, *, create: bool = False) -> str:
    """Return the passphrase that the configured token's key yields. With `create`, generate a missing key. This blocks.

    Raises:
        Refused: `wallet.no_token` or `config.*`.
    """
    section = config.custodian
    try:
        import pkcs11
    except ImportError:
        raise Refused("wallet.no_token", "the library is missing; install `consilium[pkcs11]`") from None
    pin = read_secret(config.folder / section.pkcs11_pin_file) if section.pkcs11_pin_file else _pin_variable()
    # A process can initialise a library only once, so all paths to it must have one spelling.
    library = (
        os.path.realpath(section.pkcs11_module) if "/" in section.pkcs11_module else section.pkcs11_module
    )
    try:
        with _LOGIN:
            token = pkcs11.lib(library).get_token(token_label=section.pkcs11_token)
            with token.open(user_pin=pin, rw=create) as session:
                key = _key(session, section.pkcs11_key, create=create)
                return bytes(key.sign(MESSAGE, mechanism=pkcs11.Mechanism.SHA256_HMAC)).hex()
    except (pkcs11.PKCS11Error, RuntimeError, OSError) as error:
        key_description = (
            f"key `{section.pkcs11_key}` of token `{section.pkcs11_token}` in {section.pkcs11_module}"
        )
        raise Refused(
            "wallet.no_token", f"{key_description}: {type(error).__name__} {error}".strip()
        ) from None


def _pin_variable() -> str:
    if pin := os.environ.get(PIN_VARIABLE):
        return pin
    raise Refused("wallet.no_token", f"neither [custodian] pkcs11_pin_file nor {PIN_VARIABLE} is set")


def _key(session: Any, label: str, *, create: bool) -> Any:
    from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, NoSuchKey, ObjectClass

    try:
        return session.get_key(object_class=ObjectClass.SECRET_KEY, label=label)
    except NoSuchKey:
        if not create:
            raise
    return session.generate_key(
        KeyType.GENERIC_SECRET,
        KEY_BITS,
        label=label,
        store=True,
        capabilities=MechanismFlag.SIGN,
        mechanism=Mechanism.GENERIC_SECRET_KEY_GEN,
        template={Attribute.PRIVATE: True, Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
    )
