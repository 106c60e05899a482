"""The one road by which records come in by themselves.

Whoever brings something hands over a *delivery*, and tells its sender *accepted* once `Road.take` returns: it is on the
disk by then, sealed to the institution. What is in it is checked before, by the rules of `consilium records import`; it
is sealed, stored and anchored afterwards, for each patient in the order in which it came. The same delivery again is
taken once, so that a sender who heard no answer sends it again without harm.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Protocol

from consilium.client.session import Session
from consilium.ingest.validation.conditions import Condition

KEY_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class Change:
    """What became of a resource: `reference` names it as its own system does (`Observation/123`, or its whole address),
    `resource` is FHIR R4 as JSON, or None where it is there no more. `is_error` says that it never was true, such as a
    wrong patient's.

    `record` is the id (16 bytes) that the record gets on the ledger; None draws one. `condition` is what a request
    asks for beside recording it."""

    reference: str
    resource: bytes | None
    is_error: bool = False
    record: bytes | None = None
    condition: Condition | None = None


@dataclass(frozen=True, slots=True)
class Delivery:
    """What came in one piece and is taken whole or not at all.

    `key` (32 bytes) is never that of another delivery; what comes again under it is taken once. `source` names who
    brought it, for the log; where it is the address of a FHIR server (`https://…`), references are names there: two
    servers may both have an `Observation/7`. `recorder` is a session of the practitioner who recorded it, None where
    the institution does by itself.

    A resource is about a patient whose Patient is in the same delivery, or was in one of the same source before, or who
    is named by the ledger's id (`Patient/5b0c…`). What is about nobody, such as a Practitioner, comes with what refers
    to it: by itself it is not kept."""

    key: bytes
    source: str
    changes: tuple[Change, ...]
    recorder: Session | None = None


class Standing(StrEnum):
    """How far a delivery is."""

    PENDING = "pending"
    ANCHORED = "anchored"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Taken:
    """A delivery that is durable. `records` are the ids on the ledger, one for each change, None where a change is none
    (it is about nobody, or what is gone never came). `height` is the block that anchored it; `code` says why the ledger
    refused it."""

    key: bytes
    records: tuple[bytes | None, ...]
    standing: Standing = Standing.PENDING
    height: int | None = None
    code: str = ""


@dataclass(frozen=True, slots=True)
class Kept:
    """A record that was taken, into the chart of `patient`. `record` is what it is on the ledger:
    another id than the one asked for where it was known before. `resource` is there until the ledger has it, with the
    practitioner who recorded it (`recorder`, empty for the institution)."""

    patient: bytes
    record: bytes
    taken: Taken
    resource: bytes | None = None
    recorder: bytes = b""


class Road(Protocol):
    """See the module."""

    async def take(self, delivery: Delivery) -> Taken:
        """Check it, and keep it. Raises Refused, with the place of the fault: then nothing of it is kept.
        `receiving.full` says that there is no room: the sender keeps it, and tries again later."""
        ...

    async def standing(self, key: bytes) -> Taken | None:
        """What became of a delivery; None where it never came, or was forgotten after its time."""
        ...

    async def settled(self, key: bytes) -> Taken | None:
        """As `standing`, once the ledger has decided: that may never be, so the caller bounds the wait."""
        ...

    async def find(self, record: bytes) -> Kept | None:
        """What was taken under this id; None where nothing was."""
        ...
