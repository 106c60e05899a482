"""Files that are not open yet: how an institution shows later, or to somebody in private, which file stood when.

A commitment is a salted hash. The salt follows from a *code* of 32 digits, and that from the institution's wallet, the
trial and the file: so nobody has to keep anything but the file. Whoever is given file and code, such as an ethics
committee, sees that it is the very file.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from consilium.applications.register import contract
from consilium.applications.register.operations.queries import Known
from consilium.client import Wallet
from consilium.ledger.api import Tag

CODE_BYTES: Final = 16

_CODE: Final = Tag("consilium/register-code/1")
_SALT: Final = Tag("consilium/register-salt/1")
_TRIAL: Final = Tag("consilium/register-closed-trial/1")


def code_of(wallet: Wallet, trial: bytes, content: bytes) -> bytes:
    """The code of a file (16 bytes), for whoever is to check it."""
    return _CODE.digest(wallet.root, trial, sha256(content).digest())[:CODE_BYTES]


def salt_of(code: bytes) -> bytes:
    """What stands on the chain once the file is published (32 bytes)."""
    return _SALT.digest(code)


def commitment(trial: bytes, code: bytes, content: bytes) -> bytes:
    """What stands there until then (32 bytes)."""
    return contract.commitment_of(trial, salt_of(code), sha256(content).digest())


def new_trial(wallet: Wallet, owner: bytes, content: bytes) -> bytes:
    """The id of a trial that begins with a closed version: the same for the same file, and random-looking to others."""
    return contract.trial_id(owner, _TRIAL.digest(wallet.root, sha256(content).digest()))


def versions_of(known: Known, content: bytes, code: bytes | None = None) -> list[int]:
    """The versions of a trial that are this very file: open ones, and with its code a closed one."""
    file = sha256(content).digest()
    closed = None if code is None else commitment(known.id, code, content)
    return [
        one.number
        for one in known.versions
        if one.version.file == file or (closed is not None and one.version.commitment == closed)
    ]
