"""Errors that the accounts client raises in addition to those of the contract."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_CODE: Final = Refusal(
    "accounts.bad_code",
    "This is not a valid voucher code. A character is wrong or missing, or the code is for something else.",
    "Check each group of characters against the printed voucher, or scan its QR code.",
)
INCOMPLETE: Final = Refusal(
    "accounts.incomplete",
    "The statement from this node has missing entries or does not add up.",
    "Request the statement from another node. A node that has followed the chain from genesis has every "
    "entry.",
)
NO_MONEY: Final = Refusal(
    "accounts.no_money",
    "The institution has no account in this currency.",
    "The first payment opens an account. Ask the issuer or another holder to run `consilium accounts "
    "transfer`.",
)
NO_PROGRAMME: Final = Refusal(
    "accounts.no_programme",
    "The institution has no programme with this name.",
    "List its programmes with `consilium accounts balance`, or create one with `consilium accounts start`.",
)
NO_STOCK: Final = Refusal(
    "accounts.no_stock",
    "The institution's stock lacks vouchers of the right value, currency or lifetime for this exchange.",
    "Add some with `consilium accounts stock`. The old voucher is unchanged.",
)
SEVERAL_CURRENCIES: Final = Refusal(
    "accounts.several_currencies",
    "The currency is ambiguous: the institution has accounts in several matching currencies.",
    "Add the code after the amount (`120.50 USD`), or use `--currency USD` if the command takes no amount. "
    "If two issuers use the same code, add `--issuer NAME`.",
)

REFUSALS: Final = declared(BAD_CODE, INCOMPLETE, NO_MONEY, NO_PROGRAMME, NO_STOCK, SEVERAL_CURRENCIES)
