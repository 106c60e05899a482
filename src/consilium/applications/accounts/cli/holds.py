"""The `consilium accounts` commands for voucher pledges and for programmes that issue vouchers as rewards."""

from __future__ import annotations

from typing import Annotated

from consilium.appkit import (
    Answer,
    Keep,
    Node,
    Report,
    anybody,
    argument,
    committed,
    duration,
    example,
    group,
    identifier,
    identity_id,
    option,
    options,
    signed,
    unsigned,
    when,
)
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.cli import output, parsers
from consilium.applications.accounts.cli.context import PaymentService
from consilium.applications.accounts.cli.parsers import AmountArgument, Issuer, To, formatted_amounts
from consilium.applications.accounts.client import queries
from consilium.applications.accounts.client.queries import OpenPledge
from consilium.applications.accounts.contract import Awaited
from consilium.applications.accounts.model.voucher import Voucher
from consilium.client import Committed, Session
from consilium.formats import money
from consilium.ledger.api import Refused

app = group()

VoucherArgument = Annotated[
    Voucher,
    argument(
        "VOUCHER", "The voucher's code or link, or a file that contains it.", parser=parsers.shown_voucher
    ),
]
SubjectArgument = Annotated[
    bytes,
    argument(
        "ID",
        "Id of the visit, dispensing or other object that the money is pledged for.",
        parser=identifier("the id of the pledge's subject"),
    ),
]


@app.command("show", epilog=example("consilium accounts show GR3X-… --node demo/node-0"))
@unsigned
async def show(session: Session, held: VoucherArgument) -> Answer:
    """Show a voucher's value, its expiry date, where it is accepted, and its pledges."""
    found = await parsers.active_hold(session, held.hold)
    bound = await session.state(contract.BOUND, found.held.source)
    await parsers.name_programmes(session, (found.held.source,))
    return output.voucher(found, [] if bound is None else bound.places, await session.tip_ms())


@app.command(
    "pledge",
    context_settings=parsers.UNKNOWN_OPTIONS,
    epilog=example(
        "consilium accounts pledge GR3X-… 25 --to 'North Hospital' --fact visit.owed --about 9f3e… --until 7d "
        "--node demo/node-0"
    ),
)
@signed(by=anybody)
async def pledge(
    session: Session,
    chosen: Node,
    report: Report,
    held: VoucherArgument,
    asked: AmountArgument,
    to: To,
    until: options.Until,
    fact: Annotated[str, option("--fact KIND", "Kind of event that unlocks the money, such as visit.owed.")],
    about: Annotated[
        bytes,
        option(
            "--about ID",
            "Id of the object that the event concerns.",
            parser=identifier("the id of the event's subject"),
        ),
    ],
) -> Answer:
    """Pledge part of a voucher to a receiver, who can collect it only after a given event.

    The pledged amount cannot be spent elsewhere. When the pledge expires, the amount returns to the voucher
    automatically.
    """
    found = await parsers.active_hold(session, held.hold)
    units, awaited = asked.of(found.currency), Awaited(fact, to, about)
    with formatted_amounts(found.currency):
        done = await PaymentService(session, chosen, report).once(
            ("pledge", held.hold, to, units, fact, about),
            lambda keep: client.pledge(session, held, to, units, awaited, until, keep=keep),
        )
    value = {"hold": held.hold.hex(), "to": to.hex(), "about": about.hex(), "until_ms": int(until)}
    return Answer(
        {
            **value,
            **output.in_currency(units, found.currency),
            "is_again": done.is_again,
            **committed(done.committed),
        },
        f"{found.currency.written(units)} pledged to {to.hex()} until {when(until)}",
    )


@app.command("collect", epilog=example("consilium accounts collect 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def collect(session: Session, chosen: Node, report: Report, thing: SubjectArgument) -> Answer:
    """Collect money that is pledged to you from a voucher or a hold, after the awaited event has happened."""

    async def perform(keep: Keep) -> Committed:
        one = await _own_pledge(session, thing)
        if one.is_part:
            return await client.collect(session, one.id, thing, keep=keep)
        return await client.take(session, one.id, keep=keep)

    done = await PaymentService(session, chosen, report).once(("collect", thing), perform)
    (moved,) = [
        one
        for hold in await queries.left(session, thing)
        async for one in queries.moves(session, hold)
        if one.transaction == done.committed.id
    ]
    value = {"to": moved.to.hex(), **output.in_currency(moved.units, moved.currency)}
    return Answer(
        {**value, "is_again": done.is_again, **committed(done.committed)},
        f"{moved.currency.written(moved.units)} went to {moved.to.hex()}",
    )


@app.command("draw", epilog=example("consilium accounts draw 9f3e… 400.00 --node demo/node-0"))
@signed(by=anybody)
async def draw(
    session: Session,
    held: Annotated[bytes, argument("HOLD", "The hold's id.", parser=identifier("the id of a hold"))],
    left: Annotated[str, argument("LEFT", "The attested remainder, which stays in the hold.")],
) -> Answer:
    """Take an instalment from a hold, after another application has attested that it is due."""
    found = await parsers.active_hold(session, held)
    remainder = money.minor_units(left, found.currency.digits)
    if remainder < 0:
        raise Refused("cli.bad_value", "the remainder cannot be negative")
    with formatted_amounts(found.currency):
        done = await client.draw(session, held, remainder)
    units = found.held.amount - remainder
    value = {"hold": held.hex(), **output.in_currency(units, found.currency), **committed(done)}
    return Answer(value, f"You took {found.currency.written(units)}")


@app.command("waive", epilog=example("consilium accounts waive 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def waive(session: Session, thing: SubjectArgument) -> Answer:
    """Waive money that is pledged to you. It returns to its owner immediately."""
    one = await _own_pledge(session, thing)
    done = await (client.waive(session, one.id, thing) if one.is_part else client.release(session, one.id))
    value = {"hold": one.id.hex(), **output.in_currency(one.units, one.currency), **committed(done)}
    return Answer(value, f"You waived {one.currency.written(one.units)}")


async def _own_pledge(session: Session, thing: bytes) -> OpenPledge:
    """Return the pledge for this subject that is addressed to the caller or one of its programmes.

    Raises Refused `accounts.not_pledged`, naming any other receivers.
    """
    own = {session.identity, *(one.id for one in await queries.programmes(session))}
    found = await client.pledged(session, thing)
    for one in found:
        if one.to in own:
            return one
    told = ", ".join(f"{one.currency.written(one.units)} for {one.to.hex()}" for one in found[:3])
    raise contract.NOT_PLEDGED(told or thing.hex())


# --- reward programmes ------------------------------------------------------------------------------------------------


@app.command(
    "bind",
    epilog=example(
        "consilium accounts bind 'Kept appointments' --until 1y --fact rewards.earned --at 'Linden Pharmacy' "
        "--node demo/node-0"
    ),
)
@signed(by=anybody)
async def bind(
    session: Session,
    name: Annotated[str, argument("NAME", "Public name of the programme.")],
    until: options.Until,
    fact: Annotated[
        str, option("--fact KIND", "Kind of event that earns a voucher, such as rewards.earned.")
    ],
    at: Annotated[
        list[bytes],
        option(
            "--at WHO",
            "An institution that accepts the vouchers. Repeat the option for each one.",
            parser=identity_id,
        ),
    ],
    lifetime: Annotated[
        int, option("--lifetime TIME", "How long each voucher is valid.", parser=duration)
    ] = "90d",  # type: ignore[assignment]
) -> Answer:
    """Start a restricted programme, whose money can only be paid out as earned vouchers until it ends.

    Run it again to add accepting institutions or to extend the end date. Existing commitments cannot be withdrawn.
    `consilium rewards start` also does this.
    """
    called = parsers.programme_name(name)
    done = await client.bind(session, called, until, fact=fact, places=at, lifetime_ms=lifetime)
    value = {
        "programme": contract.programme_of(session.identity, called).hex(),
        "name": called,
        "places": [one.hex() for one in at],
        "until_ms": int(until),
    }
    return Answer({**value, **committed(done)}, f"Vouchers from {called} can be earned until {when(until)}")


@app.command(
    "grant",
    context_settings=parsers.UNKNOWN_OPTIONS,
    epilog=example(
        "consilium accounts grant GR3X-… 5 USD --of 'Health Fund' --programme 'Kept appointments' --node demo/node-1"
    ),
)
@signed(by=anybody)
async def grant(
    session: Session,
    earned: VoucherArgument,
    asked: AmountArgument,
    of: Annotated[bytes, option("--of WHO", "The institution that owns the programme.", parser=identity_id)],
    programme: Annotated[str, option("--programme NAME", "Name of the programme.")],
    issuer: Issuer = None,
) -> Answer:
    """Fund an earned voucher, after your institution has attested on the ledger that it was earned.

    Applications such as rewards do this automatically, in the transaction that records the reward.
    """
    source = await parsers.programme(session, of, programme)
    currency = await queries.currency(session, asked.code, issuer=issuer, holder=source)
    units = asked.of(currency)
    with formatted_amounts(currency):
        done = await client.grant(session, earned, source, currency.id, units)
    value = {"hold": earned.hold.hex(), **output.in_currency(units, currency), **committed(done)}
    return Answer(value, f"The voucher is worth {currency.written(units)}")
