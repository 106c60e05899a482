"""The commands and the portal refuse the same common passphrases."""

import json

from consilium.client.wallet.weak_passphrases import RUNS, WORDS, is_common

COMMON = [
    "password",
    "Password123!",
    "P@ssw0rd",
    "pass word",
    "12345678",
    "987654321",
    "qwertyuiop",
    "aaaaaaaa",
]
COMMON += ["abcabcabc", "iloveyou", "Passwort2026", "testtest", "1q2w3e4r"]
COMMON += ["abc12345", "1234qwer", "123456789a", "12344321", "q1w2e3r4", "Summer2026!", "Password+1"]
UNCOMMON = [
    "a sentence of several words",
    "my password is a long one",
    "Grüße aus Köln",
    "83920174",
    "密码很长很难猜到了",
]


def test_javascript_and_python_agree_on_which_passphrases_are_common(run_node):
    expected = [one in COMMON for one in COMMON + UNCOMMON]
    assert [is_common(one) for one in COMMON + UNCOMMON] == expected
    assert json.loads(run_node("passphrases.mjs", given=json.dumps(COMMON + UNCOMMON))) == [
        WORDS,
        RUNS,
        expected,
    ]
