"""Vaccination certificates: that an institution stands by one, and that it is rewarded once.

The ledger has the root of a certificate's salted fields and a key that was made for it alone. Who was vaccinated, with
what and when stands in the certificate, which its holder has (`fields`). An issuer says which institutions may
vaccinate, and what they are called: that name is the result of each certification, so a receipt of it proves the name
too.

The same vaccination has the same key at its institution (`sameness`), so it is certified once, however often somebody
tries. Its fact `vaccination.given` is made once with it. Where the institution corrects a certificate the fact moves
along, and where it takes one back nothing is earned any more.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    KEY_BYTES,
    Contract,
    EventKind,
    FactKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    about_key,
    application_slot,
    fields,
    identity,
)
from consilium.ledger.api import OperationContext, StateReader, codec

NAME_CHARS_MAX: Final = 64
USED_WITHIN_MS: Final = 400 * DAY_MS
"""A programme can reward a vaccination for so long after it was certified."""

ROOT: Final = fields.Why(
    "a tagged hash over salted fields: it says nothing, and proves each field that is shown"
)
NEXT: Final = fields.Why("which certificate took its place: whoever is shown the old one must see that")
UNEARNED: Final = fields.Why("whether a reward was still open: a mistake that is mended costs nobody theirs")

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX), fields.PUBLISHED]
Root = Annotated[codec.Bytes32, ROOT]
State = Literal["corrected", "standing", "withdrawn"]


# --- bodies, results and events ---------------------------------------------------------------------------------------


class Permit(codec.Wire, frozen=True):
    """`vaccination.permit`: by an institution with the role `issuer`, that another one may vaccinate, and what it is
    called; said again, with a new end. An end that is over takes it back. While it holds, no other issuer changes it.
    """

    institution: fields.Who
    called: Name
    not_after: fields.Instant


class Certify(codec.Wire, frozen=True):
    """`vaccination.certify`: by an institution that may vaccinate. `key` is made for this certificate alone, and the
    same for the same vaccination. One that was taken back stands again."""

    key: fields.SigningKey
    root: Root


class Correct(codec.Wire, frozen=True):
    """`vaccination.correct`: by the institution that certified `old`, while it may vaccinate. Another certificate takes
    its place; of the same vaccination it has the same key."""

    old: fields.SigningKey
    key: fields.SigningKey
    root: Root


class Withdraw(codec.Wire, frozen=True):
    """`vaccination.withdraw`: by the institution that certified it, and stands by it no more."""

    key: fields.SigningKey


class Certified(codec.Wire, frozen=True):
    """What the institution is called, by its issuer's word."""

    called: Name


class Changed(codec.Wire, frozen=True):
    """The data of `vaccination.changed`, which is about a certificate's key."""

    state: Annotated[State, fields.CLOSED]


# --- state ------------------------------------------------------------------------------------------------------------


class Permitted(codec.Wire, frozen=True):
    """That an institution, which is the key, may vaccinate."""

    issuer: fields.Who
    called: Name
    not_after: fields.Instant


class Certificate(codec.Wire, frozen=True):
    """A certificate. Its institution and its own key are the key. `next` took the place of one that was corrected."""

    root: Root
    state: Annotated[State, fields.CLOSED]
    next: Annotated[codec.Bytes32 | None, NEXT]
    unearned: Annotated[bool, UNEARNED]


# --- refusals ---------------------------------------------------------------------------------------------------------

CERTIFIED_ALREADY: Final = Refusal(
    "vaccination.certified_already",
    "This vaccination is certified already: the same person, day and vaccine.",
    "Type all as the first time, and you get its file again. Where it says something wrong, correct it "
    "(`consilium vaccination correct`).",
)
CORRECTED: Final = Refusal(
    "vaccination.corrected",
    "The institution corrected this certificate: another one holds in its place.",
    "Ask the institution that vaccinated for the newer one.",
)
NOT_PERMITTED: Final = Refusal(
    "vaccination.not_permitted",
    "No issuer lets this institution vaccinate, or not any more.",
    "Ask an institution with the role issuer (`consilium vaccination permit`).",
)
PERMITTED_BY_ANOTHER: Final = Refusal(
    "vaccination.permitted_by_another",
    "Another issuer lets it vaccinate already, and answers for it.",
    "Ask that issuer, or wait until its word ends.",
)
UNKNOWN: Final = Refusal(
    "vaccination.unknown",
    "This institution certified nothing under this key.",
    "Compare the certificate: it may be another institution's, or of another network.",
)
WITHDRAWN: Final = Refusal(
    "vaccination.withdrawn",
    "The institution took this certificate back.",
    "Ask the institution that vaccinated why. It can certify the vaccination again.",
)

PERMITS: Final = application_slot("vaccination", "permits", (ID_BYTES,), Permitted, 384)
CERTIFICATES: Final = application_slot("vaccination", "certificates", (ID_BYTES, KEY_BYTES), Certificate, 128)
CHANGED: Final = EventKind("vaccination.changed", Changed)
GIVEN: Final = FactKind("vaccination.given")


# --- questions others ask ---------------------------------------------------------------------------------------------


def permitted(state: StateReader, institution: bytes, time_ms: int) -> Permitted | None:
    """By whose word an institution may vaccinate now; None where it may not."""
    known = PERMITS.get(state, institution)
    if (
        known is None
        or time_ms >= known.not_after
        or not identity.has_role(state, known.issuer, identity.ISSUER)
    ):
        return None
    return known


# --- handlers ---------------------------------------------------------------------------------------------------------


def _permit(body: Permit, context: OperationContext) -> None:
    state = context.state
    identity.require_role(state, context.sender, identity.ISSUER)
    subject = identity.IDENTITIES.get(state, body.institution)
    if subject is None or subject.kind != identity.INSTITUTION or body.institution == context.sender:
        raise NOT_PERMITTED("an issuer lets other institutions vaccinate, and not itself")
    known = permitted(state, body.institution, context.time_ms)
    if known is not None and known.issuer != context.sender:
        raise PERMITTED_BY_ANOTHER(known.issuer.hex())
    PERMITS.put(state, Permitted(context.sender, body.called, body.not_after), body.institution)


def _certify(body: Certify, context: OperationContext) -> Certified:
    permit = _require_permitted(context)
    known = CERTIFICATES.get(context.state, context.sender, body.key)
    if known is not None and known.state == "corrected":
        raise CORRECTED()
    if known is not None and known.state == "standing":
        raise CERTIFIED_ALREADY()
    if known is None or known.unearned:
        _let_earn(body.key, context)
    _put(body.key, Certificate(body.root, "standing", None, False), context)
    return Certified(permit.called)


def _correct(body: Correct, context: OperationContext) -> Certified:
    permit = _require_permitted(context)
    old = _standing(body.old, context)
    if body.key != body.old:
        known = CERTIFICATES.get(context.state, context.sender, body.key)
        if known is not None and known.state == "standing":
            raise CERTIFIED_ALREADY("the right vaccination has a certificate too: withdraw the wrong one")
        moves = _take_earning(body.old, context)
        if moves and (known is None or known.unearned):
            _let_earn(body.key, context)
        _put(body.old, Certificate(old.root, "corrected", body.key, moves), context)
    _put(body.key, Certificate(body.root, "standing", None, False), context)
    return Certified(permit.called)


def _withdraw(body: Withdraw, context: OperationContext) -> None:
    known = _standing(body.key, context)
    unearned = _take_earning(body.key, context)
    _put(body.key, Certificate(known.root, "withdrawn", None, unearned), context)


# --- inside -----------------------------------------------------------------------------------------------------------


def _require_permitted(context: OperationContext) -> Permitted:
    permit = permitted(context.state, context.sender, context.time_ms)
    if permit is None:
        raise NOT_PERMITTED(context.sender.hex())
    return permit


def _standing(key: bytes, context: OperationContext) -> Certificate:
    """The sender's own certificate."""
    known = CERTIFICATES.get(context.state, context.sender, key)
    if known is None:
        raise UNKNOWN(key.hex())
    if known.state != "standing":
        raise (CORRECTED if known.state == "corrected" else WITHDRAWN)()
    return known


def _let_earn(key: bytes, context: OperationContext) -> None:
    GIVEN.make(context, about_key(key), context.time_ms + USED_WITHIN_MS, CERTIFIED_ALREADY)


def _take_earning(key: bytes, context: OperationContext) -> bool:
    """Whether nobody had relied on the vaccination. From now on nobody can."""
    if not GIVEN.stands(context.state, context.time_ms, context.sender, about_key(key)):
        return False
    GIVEN.use_up(context, context.sender, about_key(key), UNKNOWN)
    return True


def _put(key: bytes, certificate: Certificate, context: OperationContext) -> None:
    CERTIFICATES.put(context.state, certificate, context.sender, key)
    CHANGED.emit(context, [about_key(key)], Changed(certificate.state))


CONTRACT: Final = Contract(
    name="vaccination",
    operations=(
        OperationSpec("vaccination.permit", Permit, _permit, rank=Rank.TAKES_RIGHTS),
        OperationSpec("vaccination.certify", Certify, _certify, Certified, quota=Quota.CARE),
        OperationSpec("vaccination.correct", Correct, _correct, Certified, quota=Quota.CARE),
        OperationSpec(
            "vaccination.withdraw", Withdraw, _withdraw, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(PERMITS, CERTIFICATES),
    events=(CHANGED,),
    refusals=(CERTIFIED_ALREADY, CORRECTED, NOT_PERMITTED, PERMITTED_BY_ANOTHER, UNKNOWN, WITHDRAWN),
)
