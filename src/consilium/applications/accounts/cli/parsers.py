"""Parsers for the arguments of the accounts commands: amounts, currencies, programme names, vouchers and holds."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Final, NamedTuple

from consilium.appkit import (
    Made,
    argument,
    beginning,
    codes_in,
    duration,
    hexadecimal,
    identity_id,
    moment,
    naming,
    option,
    wall_ms,
    when,
)
from consilium.applications.accounts import contract
from consilium.applications.accounts.client import VOUCHERS_MAX, queries
from consilium.applications.accounts.client.queries import Currency, OpenHold
from consilium.applications.accounts.errors import BAD_CODE, NO_PROGRAMME
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.model.voucher import Voucher
from consilium.client import Session, named_file
from consilium.contracts.api import ID_BYTES
from consilium.formats import (
    NAME_CHARS_MAX,
    KnownName as Known,
    clean_name as cleaned,
    money,
    name_likeness as likeness,
)
from consilium.ledger.api import Refused

HOLD_ID_LABEL: Final = "a hold's id"
UNKNOWN_OPTIONS: Final = {"ignore_unknown_options": True}
"""Click settings for commands that take an amount, so that `-5` is parsed as an amount and not as an option."""

_HOLD: Final = re.compile(r"[0-9a-f]{4,32}…?")
_UNITS: Final = re.compile(r"\b([0-9]+)( of [0-9]+)? minor units")

Amount = Annotated[
    list[str], argument("AMOUNT", "The amount, with an optional currency: 120.50 or 1,234.50 USD.")
]
Issuer = Annotated[
    bytes | None,
    option(
        "--issuer WHO",
        "The currency's issuer, if several issuers use the same code.",
        parser=identity_id,
        show_default="the issuer whose currency the account holds",
    ),
]
Source = Annotated[
    str | None,
    option(
        "--from PROGRAMME", "Pay from this programme's account.", show_default="the institution's own account"
    ),
]


class TypedAmount(NamedTuple):
    """An amount as it was typed, with its optional currency code."""

    text: str
    code: str | None

    def of(self, currency: Currency) -> int:
        """Return the amount in minor units.

        Raises Refused `money.*` if it is not positive or names another currency.
        """
        if self.code not in (None, currency.code):
            raise Refused("money.bad_currency", f"the currency is {currency.code}, not {self.code}")
        units = money.minor_units(self.text, currency.digits)
        if units <= 0:
            raise Refused("money.not_positive", self.text)
        return units


def parse_amount(amount: Amount) -> TypedAmount:
    """Parse an amount that is given as one argument or two. Raises Refused `money.*`, `cli.bad_value`."""
    option = next((argument for argument in amount if re.match(r"-[^0-9.,]", argument)), None)
    if option is not None:
        raise Refused("cli.bad_value", f"there is no option {option}")
    return TypedAmount(*money.with_currency(" ".join(amount)))


AmountArgument = Annotated[TypedAmount, Made(parse_amount)]
To = Annotated[bytes, option("--to WHO", "The receiving institution.", parser=identity_id)]
TheirProgramme = Annotated[
    str | None, option("--programme NAME", "Pay this programme of the receiving institution.")
]


async def payer(
    session: Session,
    source_programme: str | None,
    typed_amount: TypedAmount,
    issuer: bytes | None,
    partner: bytes | None = None,
) -> tuple[bytes, Currency, int]:
    """Resolve the paying account, the currency and the amount in minor units."""
    holder_id = (
        session.identity
        if source_programme is None
        else await programme(session, session.identity, source_programme)
    )
    currency = await queries.currency(session, typed_amount.code, partner, issuer=issuer, holder=holder_id)
    return holder_id, currency, typed_amount.of(currency)


def split_amount(units: int, voucher_amount: str | None, currency: Currency) -> list[int]:
    """Split an amount into vouchers of `voucher_amount` and a remainder. Raises Refused `money.*`, `cli.bad_value`."""
    if voucher_amount is None:
        return [units]
    voucher_units = parse_amount([voucher_amount]).of(currency)
    count, remainder = divmod(units, voucher_units)
    if count > VOUCHERS_MAX:
        raise Refused(
            "cli.bad_value",
            f"that would be {count} vouchers; at most {VOUCHERS_MAX} can be issued in one batch",
        )
    return [voucher_units] * count + ([remainder] if remainder else [])


def programme_name(text: str) -> str:
    """Normalise the whitespace in a programme name.

    Raises Refused `cli.bad_value` unless the name displays as typed.
    """
    name = " ".join(text.split())
    if not name or cleaned(name) != name:
        raise Refused(
            "cli.bad_value",
            f"{text[:100]!r} cannot be a name: use at most {NAME_CHARS_MAX} printable characters",
        )
    return name


def since(text: str) -> int:
    """Parse the start of a past period: a date (inclusive), or a duration before now such as `30d`."""
    return _ago(text) or beginning(text)


def until(text: str) -> int:
    """Parse the end of a past period, in the same formats as `since`."""
    return _ago(text) or moment(text, 0)


def _ago(text: str) -> int | None:
    try:
        return wall_ms() - duration(text)
    except Refused:
        return None


async def programme(session: Session, owner: bytes, name: str) -> bytes:
    """Return the id of an institution's programme, matching its name exactly or else loosely.

    Raises Refused `accounts.no_programme`.
    """
    exact_id = contract.programme_of(owner, name)
    if await session.state(contract.PROGRAMMES, exact_id) is not None:
        return exact_id
    programmes = await queries.programmes(session, owner)
    similar_ids = [
        known_programme.id
        for known_programme in programmes
        if likeness(known_programme.thing.name) == likeness(name)
    ]
    if len(similar_ids) == 1:
        return similar_ids[0]
    known_names = ", ".join(cleaned(known_programme.thing.name) for known_programme in programmes[:5])
    raise NO_PROGRAMME(f"{name[:64]!r}; known programmes: {known_names or 'none'}")


async def name_programmes(session: Session, holders: Iterable[bytes]) -> None:
    """Register the names of any programmes among `holders`, so that the output shows names in place of ids."""
    holder_ids, name_resolver = list(dict.fromkeys(holders)), naming.current()
    states_by_id = zip(
        holder_ids, await session.states(contract.PROGRAMMES, holder_ids) if holder_ids else (), strict=True
    )
    for holder_id, programme_state in states_by_id:
        if programme_state is not None:
            owner = name_resolver.called(programme_state.owner)
            name_resolver.know([Known(holder_id, programme_state.name, voucher=owner, at=owner)])


async def active_hold(session: Session, hold_id: bytes) -> OpenHold:
    """Return a hold (money in escrow) that has not been fully paid out or refunded.

    Raises Refused `accounts.unknown_hold` otherwise. The error describes the hold's last payout, if there was one.
    """
    open_hold = await queries.hold(session, hold_id)
    if open_hold is None:
        payouts = [payout async for payout in queries.payouts(session, hold_id)]
        raise contract.UNKNOWN_HOLD(
            f"{payouts[-1].currency.written(payouts[-1].units)} went to {payouts[-1].to.hex()}, "
            f"{when(payouts[-1].time_ms)}"
            if payouts
            else hold_id.hex()
        )
    return open_hold


def hold_or_voucher(text: str) -> bytes | Voucher:
    """Parse a hold's id (or the prefix of one that was displayed), a voucher code or link, or a file with a voucher.

    Raises Refused `accounts.bad_code`, `cli.bad_value`, `cli.ambiguous`, `cli.unreadable`.
    """
    if _HOLD.fullmatch(text.strip().lower()):
        return hexadecimal(text, ID_BYTES, HOLD_ID_LABEL)
    return parse_voucher(text)


def parse_voucher(text: str) -> Voucher:
    """Parse a voucher code or link, or read one from the named file. Raises Refused `accounts.bad_code`."""
    path = named_file(text)
    return voucher.read(text) if path is None else _read_voucher_file(path)


def _read_voucher_file(path: Path) -> Voucher:
    """Return the only voucher in a text file, such as a printed page."""
    vouchers = set(codes_in(path, voucher.read))
    if len(vouchers) != 1:
        too_many_text = f"it contains {len(vouchers)} vouchers; type the code of one"
        raise BAD_CODE(f"{path}: {too_many_text if vouchers else 'it contains no voucher'}")
    return next(iter(vouchers))


@contextmanager
def formatted_amounts(currency: Currency) -> Iterator[None]:
    """Rewrite minor units in the details of ledger errors as formatted amounts in this currency."""
    try:
        yield
    except Refused as refusal:

        def format_match(match: re.Match[str]) -> str:
            total_units = match[2].removeprefix(" of ") if match[2] else ""
            return currency.written(int(match[1])) + (
                f" of {currency.written(int(total_units))}" if total_units else ""
            )

        refusal.detail = _UNITS.sub(format_match, refusal.detail)
        raise
