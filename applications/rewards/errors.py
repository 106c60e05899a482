"""What clients of rewards refuse beside the contract."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_CODE: Final = Refusal(
    "rewards.bad_code",
    "This is not the code that is asked for, or a letter of it is wrong.",
    "Type it as it was shown, with the word in front: MEMBER is your own, JOIN is for who admits you, KEPT is for who "
    "came.",
)
NO_BUDGET: Final = Refusal(
    "rewards.no_budget",
    "The programme has rules, and no money that people can earn.",
    "Its owner opens it again with `--at`, and pays into it: `consilium accounts transfer --programme`.",
)
NOTHING_TO_EARN_BY: Final = Refusal(
    "rewards.nothing_to_earn_by",
    "No application knows this code or file as something that people earn by.",
    "Give the code of a kept appointment or a visit, or the file of a vaccination certificate, as you got it.",
)
WRONG_NUMBER: Final = Refusal(
    "rewards.wrong_number",
    "The programme asks for another kind of official number, and one person is to have one membership.",
    "`consilium rewards show` says which. Type it with its kind in front, such as `us-ssn:`.",
)

REFUSALS: Final = declared(BAD_CODE, NO_BUDGET, NOTHING_TO_EARN_BY, WRONG_NUMBER)
