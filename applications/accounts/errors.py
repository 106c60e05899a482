"""What clients of accounts refuse beside the contract."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_CODE: Final = Refusal(
    "accounts.bad_code",
    "This is no voucher: a letter is wrong or missing, or it is something else.",
    "Compare the code with the paper, group by group, or scan the picture beside it.",
)
INCOMPLETE: Final = Refusal(
    "accounts.incomplete",
    "The statement lacks entries, or does not add up: this node does not tell all of it.",
    "Ask another node for the same statement. One that followed the chain from genesis has every entry.",
)
NO_MONEY: Final = Refusal(
    "accounts.no_money",
    "The institution has no account in this currency.",
    "Its issuer, or somebody who has some, pays the first sum (`consilium accounts transfer`).",
)
NO_PROGRAMME: Final = Refusal(
    "accounts.no_programme",
    "The institution has no programme of this name.",
    "`consilium accounts balance` lists its programmes. `consilium accounts start` begins one.",
)
SEVERAL_CURRENCIES: Final = Refusal(
    "accounts.several_currencies",
    "The institution has money in several currencies that fit.",
    "Write the code behind the sum (`120.50 USD`), or give `--currency USD` where there is none. `--issuer NAME` says "
    "whose it is, where two issuers have one of the same code.",
)

REFUSALS: Final = declared(BAD_CODE, INCOMPLETE, NO_MONEY, NO_PROGRAMME, SEVERAL_CURRENCIES)
