"""The institution's register of patients, as `Context.registry` offers it to a reception desk."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, Protocol


@dataclass(frozen=True, slots=True)
class RegisteredPatient:
    """The institution's current Patient resource for an account, with its record id and medical record numbers."""

    account: bytes
    record: bytes
    resource: Mapping[str, Any]
    numbers: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class DuplicatePage:
    """Pairs of patients who may be one person.

    `next_before` continues the list, and is None at its end. `is_complete` is false while patients wait to be compared.
    """

    pairs: list[tuple[RegisteredPatient, RegisteredPatient]]
    next_before: int | None
    is_complete: bool


class PatientRegistry(Protocol):
    """Finds and corrects the institution's own patients for one caller.

    A patient who is erased or has blocked the caller is left out. Each read is logged as a lookup of her name.
    """

    async def find(self, account: bytes) -> RegisteredPatient | None:
        """Return one patient, or None if the caller may not find her."""

    async def likely_matches(self, resource: Mapping[str, Any]) -> list[RegisteredPatient]:
        """Return the patients who resemble a valid Patient, the most similar first. Raises `gateway.too_often`."""

    async def correct(self, patient: RegisteredPatient, resource: Mapping[str, Any]) -> None:
        """Record a new version of a Patient as a registration, and wait for the ledger. This is idempotent."""

    async def duplicates(self, grade: Literal["probable", "possible"], before: int | None) -> DuplicatePage:
        """Return a page of the pairs that nobody has merged, linked or dismissed, newest first."""

    async def dismiss(self, first: RegisteredPatient, second: RegisteredPatient) -> None:
        """Remember that two patients are different people."""
