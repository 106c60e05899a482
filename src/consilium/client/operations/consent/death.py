"""Attest, veto and reverse a patient's death, and name an executor."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Literal

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.records.records import general_compartment
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.contracts.access import death
from consilium.contracts.people import representation, vital_status
from consilium.ledger.state import StateReader

Stage = vital_status.Stage


@dataclass(frozen=True, slots=True)
class DeathStatus:
    """What the ledger records about a patient's death.

    Attributes:
        stage: `attested` after one attestation, `pending` during the delay, and `deceased` after it.
        attesters: The institutions that attest the death.
        effective_ms: When the death takes or took effect, if two institutions attest it.
        objector: An institution that did not attest the death and has asked to reverse it.
        executor: The patient's choice of an executor.
    """

    stage: Stage
    attesters: tuple[bytes, ...]
    effective_ms: int | None
    objector: bytes | None
    executor: death.ExecutorChoice | None


async def status(session: Session, patient: bytes) -> DeathStatus:
    """Return the attestations of a patient's death, and the executor.

    Args:
        patient: The patient's id.

    Returns:
        The status in certified state.

    Raises:
        Refused: `identity.unknown` or `records.not_a_patient`.
    """
    time_ms = await session.tip_ms()

    def read(state: StateReader) -> DeathStatus:
        representation.require_patient(state, patient)
        death_status = vital_status.status_of(state, patient)
        stage = death_status.stage(time_ms)
        executor = death.executor_of(state, patient)
        return DeathStatus(
            stage, tuple(death_status.attesters), death_status.effective_ms, death_status.objector, executor
        )

    return await CertifiedState(session.rpc).judge(read)


async def reported_deaths(session: Session, patients: Iterable[bytes]) -> dict[bytes, Stage]:
    """Find the patients whose death is attested, so that staff can see it beside their requests.

    Args:
        patients: The patients' ids.

    Returns:
        The stage of each patient who is not `living`.
    """
    patient_ids = list(dict.fromkeys(patients))
    statuses = await session.states(vital_status.STATUSES, patient_ids) if patient_ids else []
    return {
        patient: death_status.stage(session.clock_ms)
        for patient, death_status in zip(patient_ids, statuses, strict=True)
        if death_status is not None and death_status.attesters
    }


async def attest(session: Session, patient: bytes) -> Committed:
    """Attest a patient's death as an institution. It takes effect 14 days after a second institution attests it.

    Args:
        patient: The patient's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.not_an_institution`, `records.not_a_patient`, `death.already_attested`, and as
            `Session.submit`.
    """
    return await session.act("death.attest", death.AttestDeath(patient))


async def veto(session: Session, patient: bytes | None = None) -> Committed:
    """Cancel all attestations of a death, as the patient or a guardian.

    Args:
        patient: The patient's id, if a guardian signs.

    Returns:
        The committed transaction.

    Raises:
        Refused: `death.not_attested`, `death.not_yours`, and as `Session.submit`.
    """
    return await session.act("death.veto", death.VetoDeath(patient or session.identity))


async def reverse(session: Session, patient: bytes) -> Committed:
    """Reverse a death as an institution. If this institution did not attest it, a second one must agree.

    Args:
        patient: The patient's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.not_an_institution`, `death.not_attested`, `death.already_disputed`, and as
            `Session.submit`.
    """
    return await session.act("death.reverse", death.ReverseDeath(patient))


async def name_executor(
    session: Session,
    executor: bytes,
    *,
    days: int,
    compartments: Sequence[bytes] | Literal["everything"] | None = None,
) -> Committed:
    """Name the person who may read the session's patient's records after the patient's death.

    Args:
        executor: The id of the executor's own patient account.
        days: How long the access lasts after the death takes effect, at most 3,660 days.
        compartments: The compartments that the executor may read, or `everything`. The default is the general one.

    Returns:
        The committed transaction.

    Raises:
        Refused: `death.bad_executor`, `death.veto_first`, `consent.foreign_compartment`, and as `Session.submit`.
    """
    if compartments is None:
        general_id, *_ = await general_compartment(session, session.identity)
        compartments = [general_id]
    compartment_ids = None if compartments == "everything" else list(compartments)
    return await session.act("death.name_executor", death.NameExecutor(executor, compartment_ids, days))


async def remove_executor(session: Session, patient: bytes | None = None) -> Committed:
    """Remove the executor as the patient, or resign as the executor.

    Args:
        patient: The patient's id, if the executor resigns.

    Returns:
        The committed transaction.

    Raises:
        Refused: `death.no_executor`, `death.not_yours`, `death.veto_first`, and as `Session.submit`.
    """
    return await session.act("death.remove_executor", death.RemoveExecutor(patient or session.identity))
