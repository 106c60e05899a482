"""Payer-to-payer exchange: at the patient's signed request, the old payer sends the claims history to the new one.

    asked = await ask(patient, card, to=new_payer, until_ms=end)       # a small file, for either payer
    history = await hand_over(old_session, old_book, asked)            # encrypted for the new payer
    await take(new_session, new_book, history, cover)                  # the patient's new coverage
    running(await new_book.moved(cover.view.look), today)              # the old payer's authorisations

Nothing is written to the ledger. Only the old payer can tell from the request which patient and coverage it
concerns. The old payer signs the history, which covers five years. It includes no amounts except billed charges,
and no denied or exhausted authorisations.

Source: 42 CFR 422.121(b), as published in 89 FR 8974.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec.structs import replace
from nacl.utils import random

from consilium.applications.claims import client
from consilium.applications.claims.contract import NOT_AN_INSTITUTION, SETTLED, units_left
from consilium.applications.claims.database.store import (
    ClaimsDatabase,
    ImportedHistory,
    KnownClaim,
    KnownCover,
)
from consilium.applications.claims.errors import (
    BAD_MOVE,
    MOVE_ELSEWHERE,
    MOVE_NOT_ASKED,
    MOVE_NOT_SIGNED,
    MOVE_OF_ANOTHER,
    TOO_LONG,
    UNKNOWN_CARD,
)
from consilium.applications.claims.formats.fhir_payer_transfer import (
    AdjudicatedClaim,
    read_bundle,
    write_bundle,
)
from consilium.applications.claims.model.adjudication import day_of
from consilium.applications.claims.model.authorisations import AuthorisedService, granted, services
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import ClaimDocument, Names, ResponseDocument, is_replaced
from consilium.applications.claims.model.private_data import HINT_BYTES, hint, hinted
from consilium.client import (
    CertifiedState,
    Disclosure,
    Hex16,
    Hex32,
    Hex64,
    Session,
    boxes,
    decode_json,
    encode_json,
    log_disclosure,
    recipients,
    refuse_newer,
    require_not_erased,
)
from consilium.contracts.api import identity
from consilium.ledger.api import Digest, Refused, Tag, codec, verify

FORMAT: Final = "consilium-claims-move/1"
REQUEST_BYTES_MAX: Final = 2_048
YEARS: Final = 5
"""How many years the history covers."""
BUNDLE_BYTES_MAX: Final = 16 * 1024 * 1024
"""The size limit for the FHIR Bundle, which equals that of the FHIR reader."""
HISTORY_BYTES_MAX: Final = BUNDLE_BYTES_MAX + 64 * 1024

_REQUEST_TAG: Final = Tag("consilium/claims/move-asked/1")
_HISTORY: Final = Tag("consilium/claims/move-history/1")
_SEALED: Final = Tag("consilium/claims/move-sealed/1")
_MAGIC: Final = b"consilium-claims-history/1\n"
_HYBRID_MAGIC: Final = b"consilium-claims-history/2\n"
_WITHDRAWN_STATES: Final = ("replaced", "resent", "voided")


class _TransferRequest(msgspec.Struct, frozen=True):
    """The file in which a patient requests the transfer of their claims history to a new payer. `coverage` is encrypted
    for the old payer.
    """

    format: str
    chain_id: Hex32
    payer: Hex16
    to: Hex16
    until_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    coverage: Annotated[bytes, msgspec.Meta(min_length=HINT_BYTES, max_length=HINT_BYTES)]
    signature: Hex64


class History(codec.Wire, frozen=True):
    """The signed history that is encrypted for the new payer.

    `person` is the patient's id, the same for every payer.
    """

    chain_id: codec.Bytes32
    payer: codec.Bytes16
    to: codec.Bytes16
    person: codec.Bytes16
    made_ms: codec.Uint
    bundle: Annotated[bytes, msgspec.Meta(max_length=BUNDLE_BYTES_MAX)]
    key: codec.Bytes32
    signature: codec.Bytes64


class OpenAuthorisation(NamedTuple):
    """A service that a previous payer authorised, with its provider, authorisation number and remaining units."""

    payer: bytes
    provider: Names
    number: str
    service: AuthorisedService


# --- the patient ------------------------------------------------------------------------------------------------------


async def ask(session: Session, card: Card, to: bytes, until_ms: int) -> bytes:
    """Create the patient's signed request for the card's payer to send their history to the payer `to`.

    Nothing is sent, and either payer can be given the file. The wallet does not need to be enrolled.
    """
    payer = await client.identity_of(session, card.payer)
    await _require_payer(session, to)
    encrypted_card_code = hint(payer.encryption_key, card.look)
    request = _TransferRequest(
        FORMAT,
        Hex32(session.chain_id),
        Hex16(card.payer),
        Hex16(to),
        until_ms,
        encrypted_card_code,
        Hex64(bytes(64)),
    )
    return encode_json(replace(request, signature=Hex64(card.moving_key(to).sign(_request_digest(request)))))


# --- the old payer ----------------------------------------------------------------------------------------------------


async def hand_over(session: Session, database: ClaimsDatabase, raw: bytes) -> bytes:
    """Verify a patient's request and return their history, encrypted for the payer that the request names.

    Raises Refused `claims.bad_move`, `claims.move_elsewhere`, `claims.move_not_asked`, `claims.unknown_card`,
    `claims.too_long`, and as `log_disclosure`.
    """
    request = _read_request(raw)
    if request.chain_id != session.chain_id or request.payer != session.identity:
        raise MOVE_ELSEWHERE(f"the request is addressed to {request.payer.hex()}")
    card_code, _ = hinted(session.wallet, request.coverage)
    cover = await database.cover(card_code)
    if cover is None or cover.card is None:
        raise UNKNOWN_CARD("the card in the patient's request")
    if is_replaced(cover.text.cover):
        raise MOVE_NOT_ASKED("the request is signed with a card that has been replaced")
    if not verify(cover.card.moving_key(request.to).public, _request_digest(request), request.signature):
        raise MOVE_NOT_ASKED("the request is not signed with the card of this coverage")
    now_ms = await session.tip_ms()
    if now_ms >= request.until_ms:
        raise MOVE_NOT_ASKED("the request has expired")
    await _require_payer(session, request.to)
    recipient_key = await recipients.public_key_of(session, bytes(request.to))
    adjudicated_claims = await _adjudicated_claims(
        session, database, card_code, datetime.fromtimestamp(now_ms / 1000, UTC).date()
    )
    bundle = write_bundle(cover.text.cover, adjudicated_claims)
    if len(bundle) > BUNDLE_BYTES_MAX:
        raise TOO_LONG(f"{len(bundle)} bytes; the limit is {BUNDLE_BYTES_MAX}")
    history = History(
        session.chain_id,
        session.identity,
        bytes(request.to),
        cover.text.person,
        now_ms,
        bundle,
        session.wallet.signing.public,
        bytes(64),
    )
    signed_history = replace(history, signature=session.wallet.signing.sign(_history_digest(history)))
    disclosure = Disclosure("claims", _request_digest(request), bytes(request.to), "PATRQT")
    await log_disclosure(session, disclosure, [cover.text.person])
    return _seal(recipient_key, signed_history)


async def _adjudicated_claims(
    session: Session, database: ClaimsDatabase, card_code: bytes, today: date
) -> list[AdjudicatedClaim]:
    """Return the recent adjudicated claims that were not voided or replaced, and authorisations with units left."""
    claims = [claim for claim in await database.on_cover(card_code) if claim.reply is not None]
    states = await client.look(session, [claim.id for claim in claims])
    receipts = await session.states(SETTLED, [claim.id for claim in claims]) if claims else []
    adjudicated_claims = []
    for claim, state, receipt in zip(claims, states, receipts, strict=True):
        latest_state = state or receipt
        if (
            claim.reply is None
            or latest_state is None
            or latest_state.state in _WITHDRAWN_STATES
            or not _is_recent(claim, today)
        ):
            continue
        bill, reply = claim.text.bill, claim.reply.reply
        if bill.use == "claim":
            adjudicated_claims.append(AdjudicatedClaim(bill, reply))
        elif state is not None and state.state == "granted" and any(units_left(state)):
            adjudicated_claims.append(
                AdjudicatedClaim(bill, _with_remaining_units(bill, reply, units_left(state)))
            )
    return adjudicated_claims


def _is_recent(claim: KnownClaim, today: date) -> bool:
    """Return whether any of the claim's services is within the last `YEARS` years or in the future."""
    bill = claim.text.bill
    days = [line.last_day or day_of(bill, line) for line in bill.lines]
    cutoff_day = date(today.year - YEARS, today.month, min(today.day, 28))
    return any(day is None or day >= cutoff_day for day in days)


def _with_remaining_units(
    bill: ClaimDocument, reply: ResponseDocument, units: Sequence[int]
) -> ResponseDocument:
    """Return an authorisation response whose lines state the remaining units."""
    remaining_lines = [
        replace(line, units=Decimal(unit_count))
        for line, unit_count in zip(granted(bill, reply), units, strict=False)
        if unit_count
    ]
    return replace(reply, lines=(*(line for line in reply.lines if line.denied), *remaining_lines))


# --- the new payer ----------------------------------------------------------------------------------------------------


async def take(session: Session, database: ClaimsDatabase, raw: bytes, cover: KnownCover) -> ImportedHistory:
    """Verify and store a member's history from a previous payer. This is idempotent, and never replaces a newer
    history.

    Raises Refused `claims.bad_move`, `claims.move_elsewhere`, `claims.move_not_signed`, `claims.move_of_another`,
    `erasure.erased`.
    """
    history = _unseal(session, raw)
    if history.chain_id != session.chain_id or history.to != session.identity:
        raise MOVE_ELSEWHERE(f"the history is for {history.to.hex()}")
    key_record = await CertifiedState(session.rpc).judge(lambda state: identity.KEYS.get(state, history.key))
    is_payer_key = (
        key_record is not None and key_record.identity == history.payer and key_record.revoked_ms is None
    )
    if not is_payer_key or not verify(history.key, _history_digest(history), history.signature):
        raise MOVE_NOT_SIGNED(history.payer.hex())
    if history.person != cover.text.person:
        raise MOVE_OF_ANOTHER(", ".join(cover.text.cover.names))
    await require_not_erased(session, history.person)
    read_bundle(history.bundle)  # reject an unreadable Bundle now and not when it is first used
    imported_history = ImportedHistory(cover.view.look, history.payer, history.made_ms, history.bundle)
    await database.save_history(imported_history)
    return imported_history


def running(histories: Iterable[ImportedHistory], day: date) -> list[OpenAuthorisation]:
    """Return the services that previous payers authorised and that can still be given on `day`."""
    return [
        OpenAuthorisation(history.payer, bill.provider, reply.number, service)
        for history in histories
        for bill, reply in read_bundle(history.bundle)
        if bill.use != "claim"
        for service in services(bill, reply)
        if service.units and (service.last_day is None or day <= service.last_day)
    ]


# --- files ------------------------------------------------------------------------------------------------------------


def _read_request(raw: bytes) -> _TransferRequest:
    if len(raw) > REQUEST_BYTES_MAX:
        raise BAD_MOVE(f"{len(raw)} bytes; a request has {REQUEST_BYTES_MAX} at most")
    refuse_newer(raw, "the request", FORMAT)
    try:
        request = decode_json(raw, _TransferRequest)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BAD_MOVE(str(error)) from None
    if request.format != FORMAT:
        raise BAD_MOVE(f"its format is {request.format[:80]!r}")
    return request


def _seal(recipient_key: bytes, history: History) -> bytes:
    key = random(boxes.CIPHER_KEY_BYTES)
    compressed_history = zlib.compress(codec.encode(history))
    return (
        (_HYBRID_MAGIC if recipients.is_hybrid(recipient_key) else _MAGIC)
        + recipients.seal(recipient_key, key, _HYBRID_MAGIC)
        + boxes.encrypt(key, boxes.SINGLE_USE, compressed_history, _SEALED.prefix)
    )


def _unseal(session: Session, raw: bytes) -> History:
    is_hybrid = raw.startswith(_HYBRID_MAGIC)
    overhead_bytes = recipients.OVERHEAD_BYTES if is_hybrid else boxes.BOX_OVERHEAD_BYTES
    ciphertext_offset = len(_MAGIC) + boxes.CIPHER_KEY_BYTES + overhead_bytes
    decrypt = recipients.opener(session.wallet, _HYBRID_MAGIC, is_hybrid=is_hybrid)
    if not raw.startswith((_MAGIC, _HYBRID_MAGIC)) or len(raw) > HISTORY_BYTES_MAX:
        raise BAD_MOVE("the file is not a claims history")
    try:
        key = decrypt(raw[len(_MAGIC) : ciphertext_offset])
    except Refused:
        raise MOVE_ELSEWHERE("the history is encrypted for another payer") from None
    try:
        compressed_history = boxes.decrypt(key, boxes.SINGLE_USE, raw[ciphertext_offset:], _SEALED.prefix)
        encoded_history = zlib.decompressobj().decompress(compressed_history, HISTORY_BYTES_MAX)
        return codec.decode(encoded_history, History, HISTORY_BYTES_MAX)
    except (Refused, zlib.error) as error:
        raise BAD_MOVE(str(error)) from None


def _request_digest(request: _TransferRequest) -> Digest:
    signed_fields = (
        bytes(request.chain_id),
        bytes(request.payer),
        bytes(request.to),
        request.until_ms,
        request.coverage,
    )
    return _REQUEST_TAG.digest(codec.encode(signed_fields))


def _history_digest(history: History) -> Digest:
    return _HISTORY.digest(codec.encode(replace(history, signature=bytes(64))))


async def _require_payer(session: Session, payer_id: bytes) -> identity.Identity:
    """Check that the new payer is an active member institution, and return its identity."""
    payer = await client.identity_of(session, payer_id)
    if payer.kind != identity.INSTITUTION or payer.status != "active":
        raise NOT_AN_INSTITUTION(payer_id.hex())
    return payer
