"""Issue each order once, even if two commands run at the same time (docs/adr/0119).

The transaction that issues a prescription also takes a state key for each of the order's identifiers. The key is an
HMAC under the institution's secret, and its entry, the *mark*, is a slip without a private key. The ledger refuses a
second entry under one key.

The key depends only on the identifier's value, because one system has many spellings. Unrelated orders can share a
value, so each value has several keys, and a mark holds keyed fingerprints by which the issuer tells the orders apart.
A further mark for the patient, medication and day finds orders that have no identifier.

Marks stay on the chain, so the normalisation in this module must never change.
"""

from __future__ import annotations

import hmac
import re
import unicodedata
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import msgspec

from consilium.applications.prescription import contract
from consilium.applications.prescription.client.queries import SlipStatus, look
from consilium.applications.prescription.errors import DUPLICATE_ORDER, SUSPECTED_DUPLICATE
from consilium.applications.prescription.formats import display, fhir
from consilium.applications.prescription.model.document import (
    NAMES_MAX,
    REASON_PREFIX,
    WORD_CHARS_MAX,
    Limits,
    Prescription,
)
from consilium.applications.prescription.model.slip import View
from consilium.client import Session
from consilium.contracts.api import DAY_MS, ID_BYTES
from consilium.formats import in_a_line, strict
from consilium.ledger.api import Refused, Tag, codec

IDENTIFIERS_MAX: Final = 4
KEYS_PER_VALUE: Final = 8
FINGERPRINT_BYTES: Final = 4
REASON_CHARS_MAX: Final = WORD_CHARS_MAX - len(REASON_PREFIX)

_SECRET: Final = Tag("consilium/prescription/order/1")
_SCHEME: Final = re.compile(r"\A(?:https?://(?:www\.)?|urn:(?:oid|uuid):)")


@dataclass(frozen=True, slots=True)
class Review:
    """A prescriber's part in the check for suspected duplicates.

    Attributes:
        reason: Why the order is not a duplicate, or None if the prescriber has not been asked.
        siblings: The public keys of the slips that were just issued from the same file.
        saved_slips: Finds the institution's saved slips for an order's patient. Without it, a cancelled prescription
            is a suspected duplicate too, because a mark does not lead to its slip.
    """

    reason: str | None = None
    siblings: tuple[bytes, ...] = ()
    saved_slips: Callable[[Prescription], Awaitable[Sequence[View]]] | None = field(
        default=None, compare=False
    )

    def __post_init__(self) -> None:
        if self.reason is not None and not 0 < len(self.reason.strip()) <= REASON_CHARS_MAX:
            raise Refused("cli.bad_value", f"give a reason of 1 to {REASON_CHARS_MAX} characters")

    @classmethod
    def signed_in(cls, limits: Limits) -> Review:
        """Return the review that `recorded_in` wrote into signed limits."""
        reasons = [one.removeprefix(REASON_PREFIX) for one in limits.rules if one.startswith(REASON_PREFIX)]
        return cls(next(iter(reasons), None))

    def with_sibling(self, key: bytes) -> Review:
        """Return a copy that also knows the slip with this public key."""
        return replace(self, siblings=(*self.siblings, key))

    def recorded_in(self, limits: Limits) -> Limits:
        """Return the limits with the reason, so that the prescriber signs it and the pharmacist sees it."""
        if self.reason is None:
            return limits
        rules = (*limits.rules[: NAMES_MAX - 1], REASON_PREFIX + in_a_line(self.reason))
        return msgspec.structs.replace(limits, rules=rules)


class _Facts(NamedTuple):
    """The normalised facts that a mark has fingerprints of. A fact that the order does not state is empty."""

    system: str
    group: str
    patient_id: str
    patient_name: str
    code: str
    medication: str
    day: str
    identifier: str


class _Comparison:
    """The result of comparing an order with an earlier mark: True, False, or None if one of them lacks the fact."""

    def __init__(self, facts: _Facts, mark: bytes, own: bytes, blank: bytes) -> None:
        self.equal: dict[str, bool | None] = {}
        for position, name in enumerate(facts._fields):
            part = slice(position * FINGERPRINT_BYTES, (position + 1) * FINGERPRINT_BYTES)
            self.equal[name] = None if blank[part] in (mark[part], own[part]) else mark[part] == own[part]

    @property
    def has_same_content(self) -> bool:
        """Whether the patient and the medication are the same."""
        equal = self.equal
        patient = (equal["patient_id"], equal["patient_name"])
        return (True in patient or False not in patient) and bool(equal["code"] or equal["medication"])


class _Keyed:
    """The values that derive from the institution's secret."""

    def __init__(self, session: Session) -> None:
        self._secret = bytes(_SECRET.digest(session.wallet.root, session.chain_id))

    def places(self, subject: tuple[str, ...]) -> list[bytes]:
        return [self._digest("place", subject, number)[:ID_BYTES] for number in range(KEYS_PER_VALUE)]

    def owner(self, place: bytes, slip_key: bytes) -> bytes:
        """Return the mark's public key, for which no private key is known."""
        return self._digest("owner", place, slip_key)

    def fingerprints(self, place: bytes, facts: _Facts) -> bytes:
        return b"".join(self._digest("fact", place, *one)[:FINGERPRINT_BYTES] for one in enumerate(facts))

    def compare(self, place: bytes, facts: _Facts, mark: contract.Slip) -> _Comparison:
        blank = self.fingerprints(place, _Facts._make("" for _ in facts))
        return _Comparison(facts, mark.text, self.fingerprints(place, facts), blank)

    def _digest(self, *parts: object) -> bytes:
        return hmac.digest(self._secret, codec.encode(parts), "sha256")


async def reserve(
    session: Session,
    prescription: Prescription,
    slip_key: bytes,
    replaced: SlipStatus | None,
    review: Review | None,
    time_ms: int,
) -> list[contract.Issue]:
    """Check an order against the institution's earlier marks, and return the marks to submit with its slip.

    Args:
        session: The issuing institution's session.
        prescription: The order.
        slip_key: The new slip's public key.
        replaced: The prescription that the new one ends.
        review: If given, suspected duplicates are rejected too.
        time_ms: The current block time.

    Raises:
        Refused: `prescription.duplicate_order`, `prescription.suspected_duplicate`, and `prescription.place_taken` if
            this very slip has been issued.
    """
    keyed, marks, suspicions = _Keyed(session), [], []
    for subject, facts in _subjects(prescription, with_content=review is not None).items():
        places = keyed.places(subject)
        entries = dict(zip(places, await session.states(contract.SLIPS, places), strict=True))
        for place, mark in entries.items():
            if mark is None or mark.clinic != session.identity:
                continue
            if mark.key == keyed.owner(place, slip_key):
                raise contract.PLACE_TAKEN("this slip has already been issued")
            if replaced is not None and mark.key == keyed.owner(place, replaced.state.key):
                if replaced.parts and subject[0] == "identifier":
                    suspicions.append("part of this order was dispensed on the slip that it replaces")
                continue
            if replaced is not None and _is_superseded(keyed, entries, place, replaced):
                continue
            is_sibling = review is not None and mark.key in (
                keyed.owner(place, key) for key in review.siblings
            )
            suspicion = _judge(subject, keyed.compare(place, facts, mark), prescription)
            if not suspicion or is_sibling or review is None or review.reason is not None:
                continue
            # Without a free place, the new slip gets no mark, so the cancelled ones must keep raising the question.
            cancelled = (
                await _cancelled_keys(session, review, prescription) if None in entries.values() else []
            )
            if mark.key not in (keyed.owner(place, key) for key in cancelled):
                suspicions.append(suspicion)
        if free := [place for place, mark in entries.items() if mark is None]:
            marks.append(
                _mark(free[0], keyed.owner(free[0], slip_key), keyed.fingerprints(free[0], facts), time_ms)
            )
        elif subject[0] == "identifier":
            raise DUPLICATE_ORDER(f"{KEYS_PER_VALUE} prescriptions already have the identifier {subject[1]}")
    if suspicions and review is not None and review.reason is None:
        raise SUSPECTED_DUPLICATE(f"{prescription.medicine}: {suspicions[0]}")
    return marks


async def _cancelled_keys(session: Session, review: Review, prescription: Prescription) -> list[bytes]:
    """Return the public keys of the patient's saved slips that the ledger shows as cancelled before any dispensing."""
    keys = []
    for slip in await review.saved_slips(prescription) if review.saved_slips else ():
        try:
            status = await look(session, slip)
        except Refused as refusal:
            if refusal.code != contract.UNKNOWN.code:
                raise
            continue
        if status.state.state == "cancelled" and not status.parts and status.state.reported is None:
            keys.append(status.state.key)
    return keys


def _is_superseded(
    keyed: _Keyed, entries: dict[bytes, contract.Slip | None], place: bytes, replaced: SlipStatus
) -> bool:
    """Return whether a later mark is that of the replaced slip, which has already been checked against this one."""
    later = list(entries.items())[list(entries).index(place) + 1 :]
    return any(mark is not None and mark.key == keyed.owner(at, replaced.state.key) for at, mark in later)


def _judge(subject: tuple[str, ...], compared: _Comparison, prescription: Prescription) -> str:
    """Return why an earlier mark is suspect, or an empty string. Raises Refused `prescription.duplicate_order`."""
    equal = compared.equal
    if subject[0] == "content":
        if equal["patient_id"] is False:
            return ""
        if equal["identifier"] is None:
            return "the same medication was prescribed for this patient on the same day"
        if not equal["identifier"]:
            strict.note(
                f"Another order of the same day also prescribes {prescription.medicine} for this patient."
            )
        return ""
    is_same_numbering = equal["system"] is not False and equal["group"] is not False
    if compared.has_same_content and (is_same_numbering or equal["day"]):
        raise DUPLICATE_ORDER(
            f"order {prescription.request} for {prescription.medicine} has already been issued"
        )
    if compared.has_same_content:
        return "an earlier order for this patient and medication has the same number in another identifier system"
    return "an order with another patient or medication has the same identifier" if is_same_numbering else ""


def _subjects(prescription: Prescription, *, with_content: bool) -> dict[tuple[str, ...], _Facts]:
    """Return what each of an order's marks is keyed by, with its facts. An order without FHIR has no marks."""
    requests = fhir.requests_of(prescription)
    if not requests:
        return {}
    identifiers = sorted(_split(fhir.identifiers_of(prescription)))[:IDENTIFIERS_MAX]
    facts = _Facts(
        system="",
        group=_plain(requests[0]["groupIdentifier"]["value"].text()),
        patient_id=min((value for value, _ in _split(prescription.patient)), default=""),
        patient_name=" ".join(sorted(re.findall(r"\w+", _plain(display.patient_of(prescription))))),
        code=min((value for value, _ in _split(prescription.products)), default=""),
        medication=_plain(prescription.medicine).replace(" ", ""),
        day=prescription.written.isoformat(),
        identifier=identifiers[0][0] if identifiers else "",
    )
    subjects: dict[tuple[str, ...], _Facts] = {
        ("identifier", value): facts._replace(system=system) for value, system in identifiers
    }
    if not identifiers and (resource_id := _plain(requests[0]["id"].text())):
        # Many systems number their resources from 1, so an id identifies an order only together with its content.
        subjects[
            "identifier", resource_id, facts.patient_id or facts.patient_name, facts.medication, facts.day
        ] = facts
    if with_content:
        subjects["content", facts.patient_name or facts.patient_id, facts.medication, facts.day] = facts
    return subjects


def _split(names: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    """Yield the normalised value and system of each `system|value`."""
    for name in names:
        system, _, value = _plain(name).partition("|")
        yield _SCHEME.sub("", value), _SCHEME.sub("", system).rstrip("/")


def _plain(text: str) -> str:
    return " ".join(unicodedata.normalize("NFKC", text).casefold().split())


def _mark(place: bytes, owner: bytes, fingerprints: bytes, time_ms: int) -> contract.Issue:
    """Build a mark. It lasts as long as the ledger allows, which is longer than any prescription is valid."""
    until_ms = time_ms - time_ms % DAY_MS + contract.LIFETIME_MS_MAX
    return contract.Issue(place, owner, 0, until_ms, contract.WHOLE, 0, 1, 0, fingerprints)
