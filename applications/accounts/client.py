"""Accounts: a function for each operation, and questions. Sums are whole minor units of a currency
(`formats/money.py`).

    dollars = await accounts.currency(session, "USD")
    await accounts.transfer(session, dollars.id, [Part(linden, 120_50, None)])
    vouchers, _ = await accounts.give(session, dollars.id, [40_00] * 5, until_ms)

What the ledger would refuse is found before anything is sent: a refused transaction stands in the chain for good.
`keep` is given what was signed before it leaves, as `Session.submit` has it: after a lost answer
`session.submit_again` says what became of it, and nobody pays twice.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec

from consilium.applications.accounts import contract
from consilium.applications.accounts.contract import Awaited, Part, Rule
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.model.voucher import Voucher
from consilium.applications.accounts.operations import voucher_holder
from consilium.applications.accounts.operations.queries import (
    balance as balance,
    currencies as currencies,
    currency as currency,
    holds as holds,
    pledged as pledged,
    programmes as programmes,
)
from consilium.applications.accounts.operations.statement import statement as statement
from consilium.client import (
    CertifiedState,
    Committed,
    Session,
    carried,
    new_id,
    registry,
    rehearse,
    require_at_most,
)
from consilium.formats import money
from consilium.ledger.api import VALIDITY_MAX_MS, Transaction, Verified, codec

VOUCHERS_MAX: Final = 200
"""That are made at once: they fit into one transaction."""
RELEASED_MAX: Final = 100

Keep = Callable[[Verified[Transaction]], Awaitable[None]]

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


async def open(session: Session, code: str, limit: int, *, digits: int | None = None) -> Committed:
    """Open a currency, as an institution with the role issuer, which stands for it; or say another limit."""
    found = money.digits_of(code) if digits is None else digits
    return await _submit(session, [("accounts.open", contract.Open(found, code, limit))])


async def start(session: Session, name: str, until_ms: int) -> Committed:
    """Start a programme with an account of its own, or give it another end. Its id is `contract.programme_of`."""
    return await _submit(session, [("accounts.start", contract.Start(name, until_ms))])


async def transfer(
    session: Session,
    currency: bytes,
    parts: Sequence[Part],
    *,
    source: bytes | None = None,
    keep: Keep | None = None,
) -> Committed:
    """Pay: all receivers get their part, or none does. `source` is the programme that pays, if one does."""
    require_at_most(parts, contract.PARTS_MAX, "parts", "pay the others after them")
    body = contract.Transfer(currency, source or session.identity, list(parts))
    return await _submit(session, [("accounts.transfer", body)], keep)


async def hold(
    session: Session,
    currency: bytes,
    amount: int,
    to: bytes,
    until_ms: int,
    *,
    rule: Rule = "payer",
    fact: Awaited | None = None,
    source: bytes | None = None,
    identifier: bytes | None = None,
    keep: Keep | None = None,
) -> tuple[bytes, Committed]:
    """Set money aside for somebody, until the rule lets it go on. What is left at the end comes back. Returns the
    hold's id too."""
    made = identifier or new_id()
    body = contract.Hold(made, currency, source or session.identity, amount, rule, to, None, fact, until_ms)
    return made, await _submit(session, [("accounts.hold", body)], keep)


async def give(
    session: Session,
    currency: bytes,
    amounts: Sequence[int],
    until_ms: int,
    *,
    source: bytes | None = None,
    vouchers: Sequence[Voucher] = (),
    is_there: bool = True,
    keep: Keep | None = None,
) -> tuple[list[Voucher], Committed]:
    """Make a voucher of each amount, all of them or none. Hand the codes to people: whoever has one has the money.

    In the chain they stand in the order of their ids, which tells nothing of who gets which. `vouchers` are new ones
    that were kept before they were paid for. Say that the money is not there yet where the act before it brings it, in
    the same transaction: then nothing is tried before.
    """
    require_at_most(amounts, VOUCHERS_MAX, "vouchers", "make the others after them")
    made = list(vouchers) or [voucher.new() for _ in amounts]
    holds = [
        contract.Hold(
            one.hold,
            currency,
            source or session.identity,
            amount,
            "key",
            None,
            one.signing.public,
            None,
            until_ms,
        )
        for one, amount in zip(made, amounts, strict=True)
    ]
    holds.sort(key=lambda one: one.hold)
    return made, await _submit(session, [("accounts.hold", one) for one in holds], keep, is_tried=is_there)


async def take(
    session: Session,
    held: bytes | Voucher,
    amount: int | None = None,
    *,
    proof: bytes | None = None,
    is_seen: bool = True,
    keep: Keep | None = None,
) -> Committed:
    """Take held money, or let it go on, as whoever its rule lets; with a voucher, as the institution that is shown it.
    All that waits for nobody else, unless it says how much. `proof` names the payment for an application that relies
    on it; `is_seen` is as for `collect`."""
    identifier = held.hold if isinstance(held, Voucher) else held
    if amount is None:
        found = await session.state(contract.HOLDS, identifier)
        if found is None:
            raise contract.UNKNOWN_HOLD(identifier.hex())
        amount = contract.free(found, await session.tip_ms()) or found.amount
    body = contract.Take(identifier, amount, proof, None)
    if isinstance(held, Voucher):
        body = carried.sign(
            held.signing,
            session.chain_id,
            "accounts.take",
            msgspec.structs.replace(body, act=carried.UNSIGNED),
            not_after_ms=await session.tip_ms() + VALIDITY_MAX_MS,
            carrier=session.identity,
        ).body
    return await _submit(session, [("accounts.take", body)], keep, is_tried=is_seen)


async def release(session: Session, *held: bytes, keep: Keep | None = None) -> Committed:
    """Let held money go back: as its receiver, or as anybody once the hold is over."""
    require_at_most(held, RELEASED_MAX, "holds", "release the others after them")
    return await _submit(session, [("accounts.release", contract.Release(one)) for one in held], keep)


async def pledge(
    session: Session,
    held: Voucher,
    to: bytes,
    amount: int,
    fact: Awaited,
    until_ms: int,
    *,
    keep: Keep | None = None,
) -> Committed:
    """Let some of a voucher wait for somebody, who gets it once there is the fact; what nobody took until then is the
    voucher's again. As the institution that is shown the voucher: people at home sign `home.pledge`."""
    soon = await session.tip_ms() + VALIDITY_MAX_MS
    signed = voucher_holder.pledge(held, session.chain_id, to, amount, fact, until_ms, soon)
    return await _submit(session, [("accounts.pledge", signed.body)], keep)


async def collect(
    session: Session, held: bytes, subject: bytes, *, is_seen: bool = True, keep: Keep | None = None
) -> Committed:
    """Take what of a voucher waits for the session's institution and this thing, with the fact about it. Say that the
    fact is not seen yet where the act before it makes it, in the same transaction: then nothing is tried before."""
    body = contract.Collect(held, subject)
    return await _submit(session, [("accounts.collect", body)], keep, is_tried=is_seen)


async def waive(session: Session, held: bytes, subject: bytes, *, keep: Keep | None = None) -> Committed:
    """Give up what waits there: it is the voucher's again at once."""
    return await _submit(session, [("accounts.waive", contract.Waive(held, subject))], keep)


async def bind(
    session: Session, name: str, until_ms: int, *, fact: str, places: Sequence[bytes], lifetime_ms: int
) -> Committed:
    """Begin a programme whose money people earn by facts of a kind, and spend at these places; or give it further
    places, a later end, and another lifetime for new vouchers."""
    require_at_most(places, contract.PLACES_MAX, "places", "begin another programme for the others")
    body = contract.Bind(name, until_ms, fact, list(dict.fromkeys(places)), lifetime_ms)
    return await _submit(session, [("accounts.bind", body)])


async def grant(
    session: Session,
    earned: Voucher,
    programme: bytes,
    currency: bytes,
    amount: int,
    *,
    keep: Keep | None = None,
) -> Committed:
    """Make a new voucher of a programme's money, where the session's institution has made the fact that somebody earned
    it. People at home sign `home.grant`."""
    soon = await session.tip_ms() + VALIDITY_MAX_MS
    signed = voucher_holder.grant(earned, session.chain_id, programme, currency, amount, soon)
    return await _submit(session, [("accounts.grant", signed.body)], keep)


async def _submit(
    session: Session,
    bodies: Sequence[tuple[str, codec.Wire]],
    keep: Keep | None = None,
    *,
    is_tried: bool = True,
) -> Committed:
    operations = [registry.operation(name, body) for name, body in bodies]
    if is_tried:
        await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True, keep=keep)
