"""The `consilium visit` commands for patients, who sign with their booking code and need no account."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated, Any

from consilium.appkit import (
    Answer,
    Node,
    Report,
    Signer,
    anybody,
    argument,
    committed,
    duration_option,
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
    require_owner,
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
from consilium.client import Committed, Session, Wallet, may_have_committed
from consilium.contracts.api import DAY_MS, identity
from consilium.ledger.api import Refused

app = group()

Clinic = Annotated[bytes, argument("CLINIC", "The clinic's name or id.", parser=identity_id)]
BookingCodeArgument = Annotated[
    BookingToken, argument("SLIP", "The code or link from the booking: VISIT-…", parser=booking_token.read)
]
CodeOrVisitArgument = Annotated[
    BookingToken | bytes,
    argument(
        "SLIP|VISIT",
        "The patient's code or link (VISIT-…), or the visit's id.",
        parser=parsers.token_or_visit_id,
    ),
]
ClinicianOption = Annotated[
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
    days: Annotated[
        int, duration_option("--days", "The period to show, from today.", "days", min=1, max=60)
    ] = 7,
    who: ClinicianOption = None,
) -> Answer:
    """List a clinic's free times, in your own time zone."""
    time_ms = await session.tip_ms()
    listings = [
        listing
        for listing in await client.hours(session, clinic, time_ms - DAY_MS, time_ms + days * DAY_MS)
        if time_ms < listing.offer.until_ms
        and who in (None, listing.offer.practitioner)
        and not listing.offer.withdrawn
    ]
    return output.free_slots(listings, await hooks.PRICES.provider()(session), time_ms)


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
    chosen: Node,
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
    who: ClinicianOption = None,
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
    file_in_chart: options.FileInChart = False,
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
    identity_record = await session.state(identity.IDENTITIES, session.identity)
    account = (
        session.identity if identity_record is not None and identity_record.kind == identity.PATIENT else None
    )
    if file_in_chart and account is None:
        raise Refused("cli.bad_value", "--file-in-chart needs the patient's --wallet")
    require_owner(chosen, account, "book with the patient's --wallet")
    token, booking_note = again or booking_token.new(), Letter(name, born, phone, reason, account)
    if again is not None and (details := await _find_visit(session, token)) is not None:
        await client.write_again(session, details, booking_note, token)
        if file_in_chart:
            await client.register(session, details.visit.clinic, token, booking_note)
        return await _booking_confirmation(session, token)
    await parsers.warn_of_clocks(session, report)
    listing, slot = await parsers.find_free_slot(session, clinic, begins, who, region)
    if file_in_chart:
        await client.register(session, clinic, token, booking_note)
    report.note(
        f"Your booking code is {token.code}. If the connection fails, run the same command again with --slip"
    )
    report.stands({"slip": token.code})  # so that it is also shown after Ctrl-C
    try:
        await client.book(session, listing, slot, booking_note, region=region, voucher=voucher, own=token)
    except Refused as refusal:
        if not may_have_committed(refusal):
            report.stands({})
        raise
    return await _booking_confirmation(session, token)


async def _find_visit(session: Session, token: BookingToken) -> VisitDetails | None:
    """Return the visit booked with this code, or None."""
    try:
        return await client.show(session, token.visit)
    except Refused as refusal:
        if refusal.code != "visit.unknown":
            raise
        return None


async def _booking_confirmation(session: Session, token: BookingToken) -> Answer:
    details = await client.show(session, token.visit)
    json_output = {
        "slip": token.code,
        "visit": token.visit.hex(),
        "from_ms": details.visit.from_ms,
        "form": details.visit.form.hex(),
    }
    fee_notice = "From now on the fee is owed, even if you cancel.\n"
    if await session.tip_ms() < details.notice_ms:
        fee_notice = f"If you cancel, do it before {written(details.notice_ms)}: later the fee is owed.\n"
    message = (
        f"Booked for {written(details.visit.from_ms)}. Your booking code is "
        f"{token.code}\n{fee_notice if details.fee else ''}The video call is in the portal: "
        f"add /#/visit/{token.code} to "
        f"its address.\nBefore you join, read the consent form: {_form_download_command(details.visit.form)}"
    )
    return Answer(json_output, message)


def _form_download_command(form_digest: bytes) -> str:
    """Return the command that downloads a consent form."""
    return f"consilium documents get {form_digest.hex()} --out form.txt --node {naming.current().node}"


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
    visit: CodeOrVisitArgument,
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
    visit_id = visit.visit if isinstance(visit, BookingToken) else visit
    details = await client.show(session, visit_id)
    if isinstance(visit, BookingToken):
        if not agree:
            download_command = _form_download_command(await client.form_of(session, details.visit.clinic))
            raise Refused("cli.bad_value", f"read the form first ({download_command}), then add --agree")
        commit = await client.join(session, visit)
    else:
        if practitioner is None:
            raise Refused(
                "cli.bad_value",
                "give the patient's booking code, or --practitioner with the clinician's wallet",
            )
        session_key = parsers.session_key_for(
            details, open_wallet(practitioner, practitioner_passphrase_file), session.chain_id
        )
        commit = await client.join(session, session_key, visit=visit_id)
    return Answer({"visit": visit_id.hex(), **committed(commit)}, f"checked in at {written(commit.time_ms)}")


@app.command("confirm", epilog=example("consilium visit confirm VISIT-K7QM-… --node demo/node-1"))
@signed(by=anonymous_patient)
async def confirm(session: Session, own: BookingCodeArgument) -> Answer:
    """Confirm that the visit took place, so that its fee is due."""
    return await _change_state(
        session, own, "kept", client.confirm, "the visit took place, and its fee, if it has one, is owed"
    )


@app.command("object", epilog=example("consilium visit object VISIT-K7QM-… --node demo/node-1"))
@signed(by=anonymous_patient)
async def object_(session: Session, own: BookingCodeArgument) -> Answer:
    """Say, within a day, that the visit did not take place. You owe nothing unless you later confirm it."""
    return await _change_state(session, own, "disputed", client.object, "you objected: nothing is owed")


async def _change_state(
    session: Session,
    token: BookingToken,
    target_state: contract.State,
    submit: Callable[[Session, BookingToken], Awaitable[Committed]],
    message: str,
) -> Answer:
    """Submit the operation that moves a visit to `target_state`. A retry after success gives the same message."""
    json_output: dict[str, Any] = {"visit": token.visit.hex()}
    if (await client.show(session, token.visit)).visit.state == target_state:
        return Answer({**json_output, "is_again": True}, message)
    return Answer({**json_output, "is_again": False, **committed(await submit(session, token))}, message)
