"""The accounts SDK, with one function for each operation. Amounts are integer minor units (`formats/money.py`).

    dollars = await accounts.currency(session, "USD")
    await accounts.transfer(session, dollars.id, [Part(linden, 120_50, None)])
    vouchers, _ = await accounts.give(session, dollars.id, [40_00] * 5, until_ms)

Each function does a dry run before it submits, because a rejected transaction stays on the chain permanently. As in
`Session.submit`, `keep` receives the signed transaction before it is sent. If the response is lost,
`session.submit_again` reports the outcome without paying twice.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec

from consilium.applications.accounts import contract
from consilium.applications.accounts.client import voucher_holder
from consilium.applications.accounts.client.queries import (
    balance as balance,
    currencies as currencies,
    currency as currency,
    holds as holds,
    pledged as pledged,
    programmes as programmes,
)
from consilium.applications.accounts.client.statements import statement as statement
from consilium.applications.accounts.contract import Awaited, Part, Rule, version_2
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.model.voucher import Voucher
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
"""The maximum number of vouchers in one batch, so that they fit in one transaction."""
RELEASED_MAX: Final = 100

Keep = Callable[[Verified[Transaction]], Awaitable[None]]

_RULES: Final = registry.Registry((*registry.CONTRACTS, version_2.CONTRACT))


async def open(session: Session, code: str, limit: int, *, digits: int | None = None) -> Committed:
    """Open a currency that the caller backs, or change its limit. The caller needs the issuer role.

    Args:
        code: The ISO 4217 code.
        limit: The maximum amount in circulation, in minor units.
        digits: The number of decimal places. Defaults to that of ISO 4217.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.limit_reached` if more than `limit` is already in circulation.
    """
    decimal_places = money.digits_of(code) if digits is None else digits
    return await _submit(session, [("accounts.open", contract.Open(decimal_places, code, limit))])


async def start(session: Session, name: str, until_ms: int) -> Committed:
    """Start a programme with its own account, or change its end time. `contract.programme_of` gives its id.

    Args:
        name: The programme's name.
        until_ms: The end time, in milliseconds since 1970.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.no_account`, `accounts.programme_over`, `accounts.promised`, and as `Session.submit`.
    """
    return await _submit(session, [("accounts.start", contract.Start(name, until_ms))])


async def transfer(
    session: Session,
    currency: bytes,
    parts: Sequence[Part],
    *,
    source: bytes | None = None,
    keep: Keep | None = None,
) -> Committed:
    """Pay one or more receivers atomically.

    Args:
        currency: The currency's id.
        parts: The receivers and their amounts.
        source: The paying programme. Defaults to the caller's own account.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.not_enough`, `accounts.no_account`.
    """
    require_at_most(parts, contract.PARTS_MAX, "parts", "pay the rest in a second transfer")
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
    """Reserve money for a receiver. Whatever remains at `until_ms` can be refunded.

    Args:
        currency: The currency's id.
        amount: The amount in minor units.
        to: The receiver's id.
        until_ms: The end time, in milliseconds since 1970.
        rule: Who or what authorises the payout.
        fact: The attestation to wait for, if `rule` is "fact".
        source: The paying programme. Defaults to the caller's own account.
        identifier: The hold's id. The default is a random one.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The hold's id and the committed transaction.

    Raises:
        Refused: `accounts.*`, and as `Session.submit`.
    """
    hold_id = identifier or new_id()
    body = contract.Hold(
        hold_id, currency, source or session.identity, amount, rule, to, None, fact, until_ms
    )
    return hold_id, await _submit(session, [("accounts.hold", body)], keep)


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
    """Atomically issue one bearer voucher for each amount.

    The vouchers appear on the chain sorted by id, so their order reveals nothing about the recipients.

    Args:
        currency: The currency's id.
        amounts: Each voucher's value in minor units.
        until_ms: When the vouchers expire, in milliseconds since 1970.
        source: The paying programme. Defaults to the caller's own account.
        vouchers: New, unfunded vouchers that the caller has already saved. By default they are generated.
        is_there: Pass False to skip the dry run if an earlier operation in the same transaction provides the money.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The vouchers and the committed transaction.

    Raises:
        Refused: `accounts.*`, and as `Session.submit`.
    """
    require_at_most(amounts, VOUCHERS_MAX, "vouchers", "issue the rest in a second batch")
    issued_vouchers = list(vouchers) or [voucher.new() for _ in amounts]
    holds = [
        contract.Hold(
            new_voucher.hold,
            currency,
            source or session.identity,
            amount,
            "key",
            None,
            new_voucher.signing.public,
            None,
            until_ms,
        )
        for new_voucher, amount in zip(issued_vouchers, amounts, strict=True)
    ]
    holds.sort(key=lambda hold_body: hold_body.hold)
    return issued_vouchers, await _submit(
        session, [("accounts.hold", hold_body) for hold_body in holds], keep, dry_run=is_there
    )


async def take(
    session: Session,
    held: bytes | Voucher,
    amount: int | None = None,
    *,
    proof: bytes | None = None,
    is_seen: bool = True,
    keep: Keep | None = None,
) -> Committed:
    """Pay out a hold, as the party that its rule authorises, or redeem a voucher for the caller's institution.

    Args:
        held: A hold's id or a voucher.
        amount: The amount in minor units. Defaults to everything that is not pledged.
        proof: A payment reference that another application can rely on.
        is_seen: See `collect`.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.unknown_hold`, `accounts.hold_over`, `accounts.not_yours_to_take`.
    """
    hold_id = held.hold if isinstance(held, Voucher) else held
    if amount is None:
        hold_state = await session.state(contract.HOLDS, hold_id)
        if hold_state is None:
            raise contract.UNKNOWN_HOLD(hold_id.hex())
        amount = contract.unpledged_amount(hold_state, await session.tip_ms()) or hold_state.amount
    body = contract.Take(hold_id, amount, proof, None)
    if isinstance(held, Voucher):
        body = carried.sign(
            held.signing,
            session.chain_id,
            "accounts.take",
            msgspec.structs.replace(body, act=carried.UNSIGNED),
            not_after_ms=await session.tip_ms() + VALIDITY_MAX_MS,
            carrier=session.identity,
        ).body
    return await _submit(session, [("accounts.take", body)], keep, dry_run=is_seen)


async def draw(session: Session, held: bytes, left: int, *, keep: Keep | None = None) -> Committed:
    """Take an instalment from a hold, after another application has attested that it is due.

    Args:
        held: The hold's id.
        left: The attested remainder in minor units, which stays in the hold.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.unseen`, `accounts.hold_over`, `accounts.not_yours_to_take`.
    """
    return await _submit(session, [("accounts.draw", version_2.DrawHold(held, left))], keep)


async def release(session: Session, *held: bytes, keep: Keep | None = None) -> Committed:
    """Refund holds to their payers. The receiver can do this at any time, and any member can after expiry.

    Args:
        held: The holds' ids, at most RELEASED_MAX.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.unknown_hold`, `accounts.unknown_currency`, `accounts.limit_reached`,
            `accounts.not_enough`, `accounts.hold_stands`, and as `Session.submit`.
    """
    require_at_most(held, RELEASED_MAX, "holds", "release the rest in a second call")
    return await _submit(session, [("accounts.release", contract.Release(hold_id)) for hold_id in held], keep)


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
    """Pledge part of a voucher to `to`, who can collect it once `fact` is attested and before `until_ms`.

    An uncollected pledge returns to the voucher. The institution to which the voucher is presented calls this
    function. A voucher holder without an account signs with `voucher_holder.pledge`.

    Args:
        held: The voucher.
        to: The receiver's id.
        amount: The amount in minor units.
        fact: The attestation that releases the pledge.
        until_ms: When the pledge expires, in milliseconds since 1970.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.*`, `carried.*`, and as `Session.submit`.
    """
    not_after_ms = await session.tip_ms() + VALIDITY_MAX_MS
    signed_pledge = voucher_holder.pledge(held, session.chain_id, to, amount, fact, until_ms, not_after_ms)
    return await _submit(session, [("accounts.pledge", signed_pledge.body)], keep)


async def collect(
    session: Session, held: bytes, subject: bytes, *, is_seen: bool = True, keep: Keep | None = None
) -> Committed:
    """Collect the part of a voucher that is pledged to the caller for `subject`, consuming the awaited attestation.

    Args:
        held: The id of the voucher's hold.
        subject: The subject of the awaited attestation.
        is_seen: Pass False to skip the dry run if an earlier operation in the same transaction makes the
            attestation.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.not_pledged`, `accounts.unseen`.
    """
    body = contract.Collect(held, subject)
    return await _submit(session, [("accounts.collect", body)], keep, dry_run=is_seen)


async def waive(session: Session, held: bytes, subject: bytes, *, keep: Keep | None = None) -> Committed:
    """Waive the caller's pledge for `subject`. The amount returns to the voucher immediately.

    Args:
        held: The id of the voucher's hold.
        subject: The subject of the awaited attestation.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.unknown_hold`, `accounts.not_pledged`, and as `Session.submit`.
    """
    return await _submit(session, [("accounts.waive", contract.Waive(held, subject))], keep)


async def bind(
    session: Session, name: str, until_ms: int, *, fact: str, places: Sequence[bytes], lifetime_ms: int
) -> Committed:
    """Start a restricted programme that pays out only as earned vouchers, or extend one.

    A repeated call can add places, postpone the end, and change the lifetime of new vouchers.

    Args:
        name: The programme's name.
        until_ms: The end time, in milliseconds since 1970.
        fact: The kind of attestation that earns a voucher.
        places: The institutions that accept the vouchers.
        lifetime_ms: How long each voucher is valid, in milliseconds.

    Returns:
        The committed transaction.

    Raises:
        Refused: `accounts.no_account`, `accounts.programme_over`, `accounts.promised`, and as `Session.submit`.
    """
    require_at_most(places, contract.PLACES_MAX, "places", "start another programme for the rest")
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
    """Fund a new voucher from a programme, after the caller's institution has attested that it was earned.

    A voucher holder without an account signs with `voucher_holder.grant`.

    Args:
        earned: The new voucher.
        programme: The paying programme's id.
        currency: The currency's id.
        amount: The amount in minor units.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `carried.*`, `accounts.*`, and as `Session.submit`.
    """
    not_after_ms = await session.tip_ms() + VALIDITY_MAX_MS
    signed_grant = voucher_holder.grant(earned, session.chain_id, programme, currency, amount, not_after_ms)
    return await _submit(session, [("accounts.grant", signed_grant.body)], keep)


async def _submit(
    session: Session,
    bodies: Sequence[tuple[str, codec.Wire]],
    keep: Keep | None = None,
    *,
    dry_run: bool = True,
) -> Committed:
    operations = [registry.operation(name, body) for name, body in bodies]
    if dry_run:
        await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True, keep=keep)
