"""Recognise the passphrases that an attacker would guess first. `web/portal/common-passphrases.ts` has the same rules.

The check applies only when a person chooses a passphrase, so that existing wallets still open.
"""

from __future__ import annotations

import re
from typing import Final

from consilium.ledger.errors import Refused

WORDS: Final = [
    *("admin", "administrator", "baseball", "basketball", "changeit", "changeme", "chocolate"),
    *("computer", "consilium", "default", "doctor", "dragon", "football", "geheim"),
    *("hallo", "hospital", "ichliebedich", "iloveyou", "internet", "jennifer", "kennwort"),
    *("krankenhaus", "letmein", "login", "master", "michelle", "monkey", "mypassword"),
    *("passphrase", "password", "passwort", "patient", "princess", "qwerty", "qwertz"),
    *("secret", "starwars", "sunshine", "superman", "test", "trustno", "welcome"),
    *("whatever", "willkommen"),
]
RUNS: Final = [
    "01234567890",
    "abcdefghijklmnopqrstuvwxyz",
    "qwertyuiopasdfghjklzxcvbnm",
    "qwertzuiopasdfghjklyxcvbnm",
    "1q2w3e4r5t6y",
    "1qaz2wsx3edc",
    "abcd123456",
]
_LOOKALIKES: Final = str.maketrans("0134@5$", "oieaass")


def is_common(passphrase: str) -> bool:
    """Return whether a passphrase is a common word with decoration, a run of keys, or a short repeated pattern."""
    text = re.sub(r"[\s!?.,#*_-]", "", passphrase.lower())
    word = re.sub(r"\A[0-9]+|[0-9@$]+\Z", "", text).translate(_LOOKALIKES)
    return (
        any(word in (one, one * 2) for one in WORDS)
        or any(text in one or text in one[::-1] for one in RUNS)
        or re.fullmatch(r"(.{1,4})\1+", text) is not None
    )


def require_uncommon(passphrase: str, what: str) -> None:
    """Check a new passphrase for the thing named `what`. Raises Refused `wallet.weak_passphrase`."""
    if is_common(passphrase):
        raise Refused("wallet.weak_passphrase", f"{what}: this passphrase is too common")
