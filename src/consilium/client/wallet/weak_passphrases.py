"""Recognise the passphrases that an attacker would guess first. `web/portal/common-passphrases.ts` has the same rules.

The check applies only when a person chooses a passphrase, so that existing wallets still open.
"""

from __future__ import annotations

import os
import re
from typing import Final

from consilium.formats import strict
from consilium.ledger.errors import Refused

STRICT_VARIABLE: Final = "CONSILIUM_STRICT_PASSPHRASES"
WORDS: Final = [
    *("admin", "administrator", "alexander", "april", "august", "autumn", "baseball"),
    *("basketball", "butterfly", "changeit", "changeme", "charlie", "chocolate", "clinic"),
    *("computer", "consilium", "december", "default", "doctor", "dragon", "february", "football"),
    *("freedom", "geheim", "guest", "hallo", "health", "hello", "helloworld", "herbst", "hospital"),
    *("hunter", "ichliebedich", "iloveyou", "internet", "january", "jennifer", "jordan", "july"),
    *("june", "kennwort", "krankenhaus", "letmein", "liverpool", "login", "march", "master", "may"),
    *("michael", "michelle", "monkey", "mypassword", "november", "nurse", "october", "pass"),
    *("passphrase", "password", "passwort", "patient", "pharmacy", "princess", "qwerty", "qwertz"),
    *("root", "samantha", "secret", "september", "shadow", "sommer", "spring", "starwars", "summer"),
    *("sunshine", "superman", "test", "trustno", "user", "wallet", "welcome", "whatever"),
    *("willkommen", "winter"),
]
RUNS: Final = [
    *("01234567890", "abcdefghijklmnopqrstuvwxyz", "qwertyuiopasdfghjklzxcvbnm"),
    *("qwertzuiopasdfghjklyxcvbnm", "1q2w3e4r5t6y", "1qaz2wsx3edc", "abcd123456"),
    *("q1w2e3r4t5y6", "zaq12wsx", "1qazxsw2", "qazwsxedc", "qweasdzxc", "a1b2c3d4e5"),
    *("1122334455", "147258369", "aa123456"),
]
_LOOKALIKES: Final = str.maketrans("0134@5$", "oieaass")


def is_common(passphrase: str) -> bool:
    """Return whether a passphrase is easy to guess: a common word with added digits or symbols, one or two character
    sequences such as `qwerty`, or a repeated pattern.
    """
    text = re.sub(r"[\s!?.,#*_+=%&-]", "", passphrase.lower())
    word = re.sub(r"\A[0-9]+|[0-9@$]+\Z", "", text).translate(_LOOKALIKES)
    return (
        any(word in (common_word, common_word * 2) for common_word in WORDS)
        or any(
            _is_run(text[:split_index]) and _is_run(text[split_index:])
            for split_index in range(len(text) + 1)
        )
        or re.fullmatch(r"(.{1,4})\1+", text) is not None
    )


def _is_run(text: str) -> bool:
    return any(text in key_run or text in key_run[::-1] for key_run in RUNS)


def require_uncommon(passphrase: str, wallet_description: str) -> None:
    """Check a new passphrase, and name `wallet_description` in the error. Raises Refused `wallet.weak_passphrase`."""
    if is_common(passphrase):
        raise Refused("wallet.weak_passphrase", f"{wallet_description}: this passphrase is too common")


def warn_if_common(passphrase: str, wallet_description: str) -> None:
    """Warn if a new passphrase from a file or an environment variable is common. It is not rejected by default, because
    a script cannot choose another one.

    Raises:
        Refused: `wallet.weak_passphrase`, if `STRICT_VARIABLE` is 1.
    """
    if os.environ.get(STRICT_VARIABLE) == "1":
        require_uncommon(passphrase, wallet_description)
    elif is_common(passphrase):
        strict.note(f"Warning: the passphrase for {wallet_description} is common, so it is easy to guess.")
