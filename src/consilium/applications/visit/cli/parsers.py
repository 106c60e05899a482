"""Parse the arguments of the `consilium visit` commands: booking codes, ids, regions, fees and times."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import (
    Report,
    duration,
    hooks,
    identifier,
    is_duration,
    local_times,
    open_wallet,
    option,
    wall_ms,
)
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import Fee, ListedOffer, VisitDetails, derive_session_key, queries
from consilium.applications.visit.contract import MINUTE_MS
from consilium.applications.visit.errors import NO_SUCH_TIME
from consilium.applications.visit.model import booking_token
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.client import CertifiedState, Session, Wallet, credentials
from consilium.contracts.api import DAY_MS, ID_BYTES
from consilium.formats import money
from consilium.ledger.api import Refused, SigningKey

CLOCK_SKEW_MS_MAX: Final = 2 * MINUTE_MS
"""The difference between the local clock and the latest block time that triggers a warning. It allows for an idle
network, which produces a block only every half minute.
"""
NEXT: Final = 0
"""The sentinel time that requests the next free appointment slot."""
_REGION: Final = re.compile(r"[A-Z]{2}(-[A-Z0-9]{1,3})?")
_DIGITS: Final = re.compile(r"[0-9a-fA-F…. ]+")

PractitionerPassphraseFile = Annotated[
    Path | None, option("--practitioner-passphrase-file FILE", "Like --passphrase-file, for --practitioner.")
]


def region(text: str) -> str:
    """Normalise an ISO 3166 country or subdivision such as `DE`, `de-by` or `US CA`. Raises `cli.bad_value`."""
    code = re.sub(r"[\s_/-]+", "-", text.strip().upper())
    if not _REGION.fullmatch(code):
        raise Refused(
            "cli.bad_value", f"{text[:40]!r}: give an ISO 3166 country or subdivision: DE, DE-BY, US-CA"
        )
    return code


def moment(text: str) -> int:
    """Parse a local date and time, or a duration from now such as `10m`, which is rounded up to a whole minute."""
    if is_duration(text):
        target_ms = wall_ms() + duration(text)
        return target_ms + -target_ms % MINUTE_MS
    return local_times.read(text, wall_ms())


def requested_time(text: str) -> int:
    """Parse a time like `moment`, or return NEXT for `next` or `now`."""
    return NEXT if text.strip().lower() in ("next", "now") else moment(text)


def token_or_visit_id(text: str) -> BookingToken | bytes:
    """Parse a booking code, or a visit id or its prefix. Raises `visit.bad_code` or `cli.*`."""
    if _DIGITS.fullmatch(text.strip()) and len(text.strip()) <= 2 * ID_BYTES:
        return identifier("a visit's id")(text)
    return booking_token.read(text)


def practitioner(
    practitioner_wallet: Annotated[
        Path, option("--practitioner FILE", "The clinician's wallet, which signs too.")
    ],
    practitioner_passphrase_file: PractitionerPassphraseFile = None,
) -> Wallet:
    """Open the clinician's wallet."""
    return open_wallet(practitioner_wallet, practitioner_passphrase_file)


def session_key_for(details: VisitDetails, clinician: Wallet, chain_id: bytes) -> SigningKey:
    """Derive the clinician's session key for a visit. Raises `cli.bad_value` if another wallet made the offer."""
    session_key = derive_session_key(clinician, chain_id, details.visit.offer)
    if session_key.public != details.visit.desk:
        owner = "the clinician" if details.offer is None else details.offer.practitioner.hex()
        raise Refused(
            "cli.bad_value",
            f"the --practitioner wallet did not sign this offer: use the wallet with which {owner} signed it, even "
            "if its key has since been revoked. If that wallet is lost, run `consilium visit cancel`",
        )
    return session_key


async def licence(session: Session, clinician: Wallet) -> bytes:
    """Return the id of the licence that is bound to a clinician's key.

    Raises `visit.not_licensed` with instructions if there is none.
    """
    try:
        return await credentials.licence_of(session, clinician.identity, clinician.signing.public)
    except Refused as refusal:
        if refusal.code != "credential.unknown":
            raise
        raise contract.NOT_LICENSED(
            f"{refusal.detail}; an issuer makes one: consilium credentials issue --subject {clinician.identity.hex()} "
            "--holder-wallet FILE"
        ) from None


async def warn_of_clocks(session: Session, report: Report) -> None:
    """Warn if this computer's clock differs from the network's, because the user would join too early or late."""
    block_ms, clock_ms = await session.tip_ms(), session.clock_ms
    if abs(clock_ms - block_ms) > CLOCK_SKEW_MS_MAX:
        local_time, network_time = local_times.written(clock_ms), local_times.written(block_ms)
        report.note(
            f"This computer's clock says {local_time}. Visits use the network's clock, which says {network_time}."
        )


async def require_future(session: Session, begins_ms: int) -> None:
    """Raise `cli.bad_value` unless the start is in the future by the network's time."""
    now_ms = await session.tip_ms()
    if begins_ms <= now_ms:
        start_text, now_text = local_times.written(begins_ms), local_times.written(now_ms)
        raise Refused(
            "cli.bad_value",
            f"{start_text} has passed: it is {now_text}. Give a future time, or 10m for ten minutes from now",
        )


async def fee(session: Session, text: str, notice_ms: int) -> Fee:
    """Parse a fee such as `40 EUR`.

    If several currencies have that code, the one that the clinic holds is used.

    Raises:
        Refused: `money.*`, `accounts.no_money` or `accounts.several_currencies`.
    """
    amount, code = money.with_currency(text)
    if code is None:
        raise Refused("cli.bad_value", f"{text[:40]!r}: say in which currency, such as {amount[:20]} EUR")
    if notice_ms > contract.NOTICE_MS_MAX:
        raise Refused("cli.bad_value", f"--notice is {contract.NOTICE_MS_MAX // DAY_MS} days at most")
    find_currency = hooks.CURRENCY_OF_PRICE.provider()
    currency = await find_currency(session, code)
    minor_units = money.minor_units(amount, currency.digits)
    if minor_units <= 0:
        raise Refused("money.not_positive", text[:40])
    return Fee(currency.id, minor_units, notice_ms)


async def find_free_slot(
    session: Session, clinic_id: bytes, requested_ms: int, practitioner_id: bytes | None, region: str
) -> tuple[ListedOffer, int]:
    """Find the clinic's free slot at `requested_ms`, or its next one, with a clinician who is authorised for the
    region.

    Raises:
        Refused: `visit.no_such_time` with the nearest free times, or the reason why the clinician cannot see the
            patient.
    """
    now_ms = await session.tip_ms()
    time_ms = requested_ms or now_ms
    free_slots = [
        (listing.begins_ms(slot), listing, slot)
        for listing in await client.hours(session, clinic_id, time_ms - DAY_MS, time_ms + 7 * DAY_MS)
        if practitioner_id in (None, listing.offer.practitioner)
        for slot in listing.free(now_ms)
    ]
    state, obstacle = CertifiedState(session.rpc), None
    for begins_ms, listing, slot in sorted(free_slots, key=lambda free_slot: free_slot[0]):
        if requested_ms in (NEXT, begins_ms):
            obstacle = await queries.obstacle(state, listing.offer, region, listing.begins_ms(slot + 1) - 1)
            if obstacle is None:
                return listing, slot
    if obstacle is not None:
        raise obstacle
    nearest_times = sorted(
        {begins_ms for begins_ms, _, _ in free_slots}, key=lambda start_ms: abs(start_ms - time_ms)
    )[:3]
    alternatives = (
        " or ".join(local_times.written(start_ms) for start_ms in sorted(nearest_times))
        or "no other time in that week"
    )
    raise NO_SUCH_TIME(f"{local_times.written(time_ms)}; available: {alternatives}")
