"""Use a PKCS#11 token, such as a hardware security module, for a wallet's passphrase or as an offline key.

The passphrase is the HMAC-SHA-256 of a fixed message under a secret key that the token generated and never exports.
A copy of the node's folder therefore opens only on a machine that can log in to the token.

Source: OASIS PKCS #11 Cryptographic Token Interface, version 2.40 (CKM_GENERIC_SECRET_KEY_GEN, CKM_SHA256_HMAC),
and version 3.0 (CKM_EC_EDWARDS_KEY_PAIR_GEN, CKM_EDDSA).
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from consilium.config.layout import PIN_REFUSED_FILE
from consilium.ledger.crypto import KEY_BYTES, Digest, verify
from consilium.ledger.errors import Refused
from consilium.runtime.files import exclusive_folder_lock, exists, read_secret, sync_folder
from consilium.runtime.hardening import PIN_VARIABLE

if TYPE_CHECKING:
    from consilium.config.loader import Config

KEY_BITS: Final = 256
MESSAGE: Final = b"consilium/wallet-passphrase/1"
ED25519_OID: Final = bytes.fromhex("06032b6570")
"""The DER encoding of the object identifier 1.3.101.112."""

_HMAC_ADVICE: Final = "use another token, or give `consilium keys protect` a command that prints a passphrase"
_LOGIN: Final = threading.Lock()
"""The lock that serialises logins, because a token allows only one login for each process."""


def token_passphrase(config: Config, *, create: bool = False) -> str:
    """Return the passphrase that the configured token's key yields. With `create`, generate a missing key. This blocks.

    A token locks itself after a few wrong PINs, and Compose and Kubernetes restart a process whatever its exit status.
    The first refusal therefore leaves a file in the folder, and no process tries a PIN while that file exists.
    Separate gateways do not share a folder, so they also wait while the token reports any wrong PIN.

    Raises:
        Refused: `wallet.pin_refused`, `wallet.no_token` or `config.*`.
    """
    section = config.custodian
    pin = read_secret(config.folder / section.pkcs11_pin_file) if section.pkcs11_pin_file else _pin_variable()
    login = partial(_session, section.pkcs11_module, section.pkcs11_token, section.pkcs11_key, pin)
    marker_path = config.folder / PIN_REFUSED_FILE
    with exclusive_folder_lock(config.folder):  # A node and its gateway start at the same time.
        if exists(marker_path):
            raise Refused(
                "wallet.pin_refused",
                f"token `{section.pkcs11_token}` refused a PIN earlier; correct the PIN, and delete {marker_path}",
            )
        with login(writable=create, marker_path=marker_path, is_replica=bool(config.gateway.node)) as session:
            from pkcs11 import FunctionNotSupported, Mechanism, MechanismInvalid

            try:
                key = _key(session, section.pkcs11_key, create=create)
                return bytes(key.sign(MESSAGE, mechanism=Mechanism.SHA256_HMAC)).hex()
            except FunctionNotSupported, MechanismInvalid:
                raise Refused(
                    "wallet.no_token",
                    f"token `{section.pkcs11_token}` lacks CKM_GENERIC_SECRET_KEY_GEN or CKM_SHA256_HMAC; "
                    + _HMAC_ADVICE,
                ) from None


@contextmanager
def _session(
    module: str,
    token: str,
    label: str,
    pin: str,
    *,
    writable: bool,
    marker_path: Path | None = None,
    is_replica: bool = False,
) -> Iterator[Any]:
    """Log in to a token, and report its errors as Refused `wallet.no_token`.

    A login with `marker_path` may be unattended. It never uses the token's last attempt, because processes on other
    machines do not see the file. If the token refuses the PIN, it creates that file and raises `wallet.pin_refused`.
    """
    try:
        import pkcs11
    except ImportError:
        raise Refused(
            "wallet.no_token", "the library is missing; run `pip install '.[pkcs11]'` in a clone of Consilium"
        ) from None
    # A process can initialise a library only once, so all paths to it must have one spelling.
    library = os.path.realpath(module) if "/" in module else module
    pin_errors = (
        pkcs11.PinIncorrect,
        pkcs11.PinInvalid,
        pkcs11.PinLenRange,
        pkcs11.PinExpired,
        pkcs11.PinLocked,
    )
    try:
        with _LOGIN:
            device = pkcs11.lib(library).get_token(token_label=token)
            if marker_path is not None:
                _require_spare_attempts(device.flags, token, is_replica=is_replica)
            with device.open(user_pin=pin, rw=writable) as session:
                yield session
    except (pkcs11.PKCS11Error, RuntimeError, OSError) as error:
        key_description = f"key `{label}` of token `{token}` in {module}"
        detail = f"{key_description}: {type(error).__name__} {error}".strip()
        if marker_path is not None and isinstance(error, pin_errors):
            raise Refused("wallet.pin_refused", f"{detail}; {_remember_refusal(marker_path)}") from None
        raise Refused("wallet.no_token", detail) from None


def _require_spare_attempts(flags: int, token: str, *, is_replica: bool) -> None:
    """Raise Refused `wallet.no_token` if an unattended login could help to lock the token.

    Some tokens never announce their last attempt, so a replica stops at the first wrong PIN that the token reports.
    """
    from pkcs11 import TokenFlag

    if flags & TokenFlag.USER_PIN_FINAL_TRY:
        problem = f"one more wrong PIN would lock token `{token}`"
    elif is_replica and flags & TokenFlag.USER_PIN_COUNT_LOW:
        problem = f"token `{token}` has refused a PIN since its last login"
    else:
        return
    raise Refused(
        "wallet.no_token",
        f"{problem}; check the PIN, and log in with the token's own tool to reset its count",
    )


def _remember_refusal(marker_path: Path) -> str:
    """Create the file that prevents further logins, and return the operator's next step."""
    try:
        marker_path.touch()
        sync_folder(marker_path.parent)
    except OSError as error:
        return (
            f"correct the PIN before any restart, because {marker_path} cannot be written: {error.strerror}"
        )
    return f"correct the PIN, and delete {marker_path}"


def _pin_variable() -> str:
    if pin := os.environ.get(PIN_VARIABLE):
        return pin
    raise Refused("wallet.no_token", f"neither [custodian] pkcs11_pin_file nor {PIN_VARIABLE} is set")


def _key(session: Any, label: str, *, create: bool) -> Any:
    from pkcs11 import NoSuchKey, ObjectClass

    try:
        return session.get_key(object_class=ObjectClass.SECRET_KEY, label=label)
    except NoSuchKey:
        if not create:
            raise
    return _generate_hmac_key(session, label)


def _generate_hmac_key(session: Any, label: str) -> Any:
    """Generate the key with the first template that the token accepts. Raises Refused `wallet.no_token`."""
    import pkcs11

    template_errors = (
        pkcs11.AttributeTypeInvalid,
        pkcs11.AttributeValueInvalid,
        pkcs11.KeyTypeInconsistent,
        pkcs11.TemplateIncomplete,
        pkcs11.TemplateInconsistent,
    )
    for template in _hmac_key_templates():
        try:
            key = session.generate_key(
                pkcs11.KeyType.GENERIC_SECRET,
                KEY_BITS,
                label=label,
                store=True,
                capabilities=pkcs11.MechanismFlag.SIGN,
                mechanism=pkcs11.Mechanism.GENERIC_SECRET_KEY_GEN,
                template=template,
            )
        except template_errors:
            continue
        if not key[pkcs11.Attribute.PRIVATE]:
            key.destroy()
            raise Refused("wallet.no_token", f"the token would let anyone use key `{label}` without its PIN")
        return key
    raise Refused("wallet.no_token", f"the token cannot generate a key for HMAC-SHA-256; {_HMAC_ADVICE}")


def _hmac_key_templates() -> list[dict[Any, Any]]:
    """Return the templates for a generic secret, for an HMAC key, and for an HMAC key with the fewest attributes.

    A YubiHSM 2 requires the type CKK_SHA256_HMAC, and some versions of its library refuse most other attributes.
    """
    from pkcs11 import DEFAULT, Attribute, KeyType

    generic_secret = {Attribute.PRIVATE: True, Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False}
    hmac_key = generic_secret | {Attribute.KEY_TYPE: KeyType.SHA256_HMAC}
    omitted_names = ("PRIVATE", "SENSITIVE", "VALUE_LEN", "ENCRYPT", "DECRYPT", "WRAP", "UNWRAP", "DERIVE")
    return [generic_secret, hmac_key, hmac_key | {Attribute[name]: DEFAULT for name in omitted_names}]


class TokenSigningKey:
    """An Ed25519 key that a token generated and never exports. Its methods block.

    With `create`, the constructor generates the key, and refuses a label that is in use. Every method raises Refused
    `wallet.no_token` if the token fails.
    """

    def __init__(self, module: str, token: str, label: str, pin: str, *, create: bool = False) -> None:
        self._login = partial(_session, module, token, label, pin)
        self._label = label
        with self._login(writable=create) as session:
            from pkcs11 import Attribute, ObjectClass

            if create:
                self._generate(session)
            point = session.get_key(object_class=ObjectClass.PUBLIC_KEY, label=label)[Attribute.EC_POINT]
        self.public = bytes(point)[-KEY_BYTES:]  # Some tokens wrap the point in a DER octet string.

    def sign(self, digest: Digest) -> bytes:
        """Return the 64-byte signature of a digest."""
        with self._login(writable=False) as session:
            from pkcs11 import Mechanism, ObjectClass

            key = session.get_key(object_class=ObjectClass.PRIVATE_KEY, label=self._label)
            signature = bytes(key.sign(digest, mechanism=Mechanism.EDDSA))
        if not verify(self.public, digest, signature):
            raise Refused("wallet.no_token", f"key `{self._label}` did not make a valid Ed25519 signature")
        return signature

    def _generate(self, session: Any) -> None:
        from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag

        if list(session.get_objects({Attribute.LABEL: self._label})):
            raise Refused("wallet.exists", f"the token already has a key `{self._label}`")
        session.generate_keypair(
            KeyType.EC_EDWARDS,
            label=self._label,
            store=True,
            capabilities=MechanismFlag.SIGN | MechanismFlag.VERIFY,
            mechanism=Mechanism.EC_EDWARDS_KEY_PAIR_GEN,
            public_template={Attribute.EC_PARAMS: ED25519_OID},
            private_template={
                Attribute.PRIVATE: True,
                Attribute.SENSITIVE: True,
                Attribute.EXTRACTABLE: False,
            },
        )
