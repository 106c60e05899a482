"""The `consilium visit` commands for patients, who sign with their booking code and need no account."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated, Any, Final

from consilium.appkit import (
    Answer,
    Node,
    Report,
    Signer,
    anybody,
    argument,
    committed,
    example,
    format_local_time as written,
    group,
    hooks,
    identity_id,
    in_utf8,
    naming,
    open_wallet,
    option,
    options,
    signed,
    unsigned,
    variant,
)
from consilium.applications.visit import client, contract
from consilium.applications.visit.cli import output, parsers
from consilium.applications.visit.client import Letter, VisitDetails
from consilium.applications.visit.model import booking_token
from consilium.applications.visit.model.booking_note import NAME_CHARS_MAX
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.client import Committed, Session, Wallet
from consilium.contracts.api import DAY_MS, identity
from consilium.ledger.api import Refused

UNCLEAR: Final = ("institutions.", "letters.", "rpc.", "vault.")
"""Prefixes of errors after which it is unknown whether the booking succeeded."""

app = group()

Clinic = Annotated[bytes, argument("CLINIC", "The clinic's name or id.", parser=identity_id)]
SlipArgument = Annotated[
    BookingToken, argument("SLIP", "The code or link from the booking: VISIT-…", parser=booking_token.read)
]
Whose = Annotated[
    BookingToken | bytes,
    argument(
        "SLIP|VISIT",
        "The patient's code or link (VISIT-…), or the visit's id.",
        parser=parsers.token_or_visit_id,
    ),
]
With = Annotated[
    bytes | None,
    option("--with WHO", "The clinician.", parser=identity_id, show_default="any available clinician"),
]


def anonymous_patient(node: Node) -> Signer:
    """Return a throwaway signer for a patient. The booking code signs, and an institution's node relays."""
    return Signer(Wallet.create("at home"))


def booking_patient(
    node: Node,
    wallet_file: Annotated[
        Path | None,
        variant(
            options.Onlooker,
            "Your wallet. The clinic learns your account, and your erasure deletes your details.",
        ),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Return the patient's own signer if they give their wallet, and otherwise a throwaway one."""
    return (
        anonymous_patient(node) if wallet_file is None else anybody(node, wallet_file, None, passphrase_file)
    )


def clinic_or_patient(
    node: Node,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Return the clinic's signer if `--node` is a folder, or a throwaway patient signer if it is only a URL."""
    try:
        return anybody(node, wallet_file, speaks_for, passphrase_file)
    except Refused as refusal:
        if refusal.code != "cli.bad_value":
            raise
        return anonymous_patient(node)


@app.command("offers", epilog=example("consilium visit offers 'North Hospital' --days 14 --node demo/node-1"))
@unsigned
async def offers(
    session: Session,
    clinic: Clinic,
    days: Annotated[int, option("--days", "The number of days to show, from today.", min=1, max=60)] = 7,
    who: With = None,
) -> Answer:
    """List a clinic's free times, in your own time zone."""
    time_ms = await session.tip_ms()
    found = [
        one
        for one in await client.hours(session, clinic, time_ms - DAY_MS, time_ms + days * DAY_MS)
        if time_ms < one.offer.until_ms and who in (None, one.offer.practitioner) and not one.offer.withdrawn
    ]
    return output.places(found, await hooks.PRICES.provider()(session), time_ms)


@app.command(
    "book",
    epilog=example(
        "consilium visit book 'North Hospital' 'tomorrow 9:20' --name 'Ada Example' --phone '+49 30 1234' "
        "--region DE-BY --voucher GR3X-… --node demo/node-1",
    ),
)
@signed(by=booking_patient)
async def book(
    session: Session,
    report: Report,
    clinic: Clinic,
    begins: Annotated[
        int,
        argument(
            "WHEN",
            "A free time in your time zone, such as 'tomorrow 9:20', or `next`.",
            parser=parsers.requested_time,
        ),
    ],
    name: Annotated[str, option("--name TEXT", "Your name, as on your identity document.")],
    region: Annotated[
        str,
        option(
            "--region REGION", "Where you will be during the visit: DE, DE-BY, US-CA.", parser=parsers.region
        ),
    ],
    phone: Annotated[str, option("--phone TEXT", "A number to call if the video fails.")] = "",
    born: Annotated[str, option("--born DATE", "Your date of birth.")] = "",
    reason: Annotated[str, option("--reason TEXT", "The reason for your visit.")] = "",
    voucher: Annotated[
        str | None, option("--voucher CODE", "The voucher that pays the fee, if there is one.")
    ] = None,
    who: With = None,
    again: Annotated[
        BookingToken | None,
        option(
            "--slip SLIP",
            "To retry after a lost connection, give the booking code that was shown, so that you book only "
            "once.",
            parser=booking_token.read,
            show_default="a new one",
        ),
    ] = None,
) -> Answer:
    """Book a video visit from home. Keep the booking code that you receive: you need it to join or cancel.

    Only the clinic can read your name, phone number and reason. The fee is held, and is returned unless the visit
    takes place, you miss it, or you cancel too late.
    """
    name, phone, born, reason = (in_utf8(text).strip() for text in (name, phone, born, reason))
    if not name:
        raise Refused("cli.bad_value", "--name is empty: the clinic needs your name")
    for text in (name, phone, born):
        if len(text) > NAME_CHARS_MAX:
            raise Refused("cli.bad_value", f"{text[:40]!r}…: at most {NAME_CHARS_MAX} characters")
    known = await session.state(identity.IDENTITIES, session.identity)
    account = session.identity if known is not None and known.kind == identity.PATIENT else None
    own, written_down = again or booking_token.new(), Letter(name, born, phone, reason, account)
    if again is not None and (found := await _standing(session, own)) is not None:
        await client.write_again(session, found, written_down, own)
        return await _booked(session, own)
    await parsers.warn_of_clocks(session, report)
    hours, place = await parsers.free_place(session, clinic, begins, who, region)
    report.note(
        f"Your booking code is {own.code}. If the connection fails, run the same command again with --slip"
    )
    report.stands({"slip": own.code})  # so that it is also shown after Ctrl-C
    try:
        await client.book(session, hours, place, written_down, region=region, voucher=voucher, own=own)
    except Refused as refusal:
        if not refusal.code.startswith(UNCLEAR):
            report.stands({})
        raise
    return await _booked(session, own)


async def _standing(session: Session, own: BookingToken) -> VisitDetails | None:
    """Return the visit booked with this code, or None."""
    try:
        return await client.show(session, own.visit)
    except Refused as refusal:
        if refusal.code != "visit.unknown":
            raise
        return None


async def _booked(session: Session, own: BookingToken) -> Answer:
    found = await client.show(session, own.visit)
    value = {
        "slip": own.code,
        "visit": own.visit.hex(),
        "from_ms": found.visit.from_ms,
        "form": found.visit.form.hex(),
    }
    owed = "From now on the fee is owed, even if you cancel.\n"
    if await session.tip_ms() < found.notice_ms:
        owed = f"If you cancel, do it before {written(found.notice_ms)}: later the fee is owed.\n"
    told = (
        f"Booked for {written(found.visit.from_ms)}. Your booking code is "
        f"{own.code}\n{owed if found.fee else ''}The video call is in the portal: add /#/visit/{own.code} to "
        f"its address.\nBefore you join, read the consent form: {_reading(found.visit.form)}"
    )
    return Answer(value, told)


def _reading(form: bytes) -> str:
    """Return the command that downloads a consent form."""
    return f"consilium documents get {form.hex()} --out form.txt --node {naming.current().node}"


@app.command(
    "join",
    epilog=example(
        "consilium visit join VISIT-K7QM-… --agree --node demo/node-1",
        "consilium visit join 9f3e… --practitioner lee.wallet --node demo/node-0",
    ),
)
@signed(by=anonymous_patient)
async def join(
    session: Session,
    visit: Whose,
    agree: Annotated[
        bool, option("--agree", "As the patient: you have read the clinic's form, and agree to it.")
    ] = False,
    practitioner: Annotated[
        Path | None, option("--practitioner FILE", "As the clinician: the wallet that signed the offer.")
    ] = None,
    practitioner_passphrase_file: parsers.PractitionerPassphraseFile = None,
) -> Answer:
    """Check in to a visit, from fifteen minutes before its start. Without this, you count as absent.

    The portal does this when you join the video call. Use this command if you talk in another way.
    """
    identifier = visit.visit if isinstance(visit, BookingToken) else visit
    found = await client.show(session, identifier)
    if isinstance(visit, BookingToken):
        if not agree:
            read = _reading(await client.form_of(session, found.visit.clinic))
            raise Refused("cli.bad_value", f"read the form first ({read}), then add --agree")
        done = await client.join(session, visit)
    else:
        if practitioner is None:
            raise Refused(
                "cli.bad_value",
                "give the patient's booking code, or --practitioner with the clinician's wallet",
            )
        desk = parsers.desk(found, open_wallet(practitioner, practitioner_passphrase_file), session.chain_id)
        done = await client.join(session, desk, visit=identifier)
    return Answer({"visit": identifier.hex(), **committed(done)}, f"checked in at {written(done.time_ms)}")


@app.command("confirm", epilog=example("consilium visit confirm VISIT-K7QM-… --node demo/node-1"))
@signed(by=anonymous_patient)
async def confirm(session: Session, own: SlipArgument) -> Answer:
    """Confirm that the visit took place, so that its fee is due."""
    return await _change_state(
        session, own, "kept", client.confirm, "the visit took place, and its fee, if it has one, is owed"
    )


@app.command("object", epilog=example("consilium visit object VISIT-K7QM-… --node demo/node-1"))
@signed(by=anonymous_patient)
async def object_(session: Session, own: SlipArgument) -> Answer:
    """Say, within a day, that the visit did not take place. You owe nothing unless you later confirm it."""
    return await _change_state(session, own, "disputed", client.object, "you objected: nothing is owed")


async def _change_state(
    session: Session,
    own: BookingToken,
    state: contract.State,
    say: Callable[[Session, BookingToken], Awaitable[Committed]],
    told: str,
) -> Answer:
    """Submit the operation that moves a visit to `state`. A retry after success gives the same message."""
    value: dict[str, Any] = {"visit": own.visit.hex()}
    if (await client.show(session, own.visit)).visit.state == state:
        return Answer({**value, "is_again": True}, told)
    return Answer({**value, "is_again": False, **committed(await say(session, own))}, told)
