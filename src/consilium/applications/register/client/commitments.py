"""Commitments to unpublished files, which prove later, or in private, that a file existed at a given time.

A commitment is a salted hash. The salt is derived from a 32-digit *code*, which is derived from the institution's
wallet, the trial and the file. Only the file needs to be kept. A reviewer who is given the file and code, such as
an ethics committee, can verify the commitment.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from consilium.applications.register import contract
from consilium.applications.register.client.queries import TrialHistory
from consilium.client import Wallet
from consilium.ledger.api import Tag

CODE_BYTES: Final = 16

_CODE: Final = Tag("consilium/register-code/1")
_SALT: Final = Tag("consilium/register-salt/1")
_TRIAL: Final = Tag("consilium/register-closed-trial/1")


def code_of(wallet: Wallet, trial_id: bytes, content: bytes) -> bytes:
    """Derive the 16-byte code with which a reviewer verifies a file."""
    return _CODE.digest(wallet.root, trial_id, sha256(content).digest())[:CODE_BYTES]


def salt_of(code: bytes) -> bytes:
    """Derive the 32-byte salt, which is put on the chain when the file is published."""
    return _SALT.digest(code)


def commitment(trial_id: bytes, code: bytes, content: bytes) -> bytes:
    """Return the 32-byte commitment to a file."""
    return contract.commitment_of(trial_id, salt_of(code), sha256(content).digest())


def new_trial(wallet: Wallet, owner: bytes, content: bytes) -> bytes:
    """Derive the id of a trial that starts with a commitment. It is stable for a file and unpredictable to others."""
    return contract.trial_id(owner, _TRIAL.digest(wallet.root, sha256(content).digest()))


def versions_of(known: TrialHistory, content: bytes, code: bytes | None = None) -> list[int]:
    """Return the numbers of the versions that match this file. Unpublished versions match only with their code."""
    file_hash = sha256(content).digest()
    expected_commitment = None if code is None else commitment(known.id, code, content)
    return [
        details.number
        for details in known.versions
        if details.version.file == file_hash
        or (expected_commitment is not None and details.version.commitment == expected_commitment)
    ]
