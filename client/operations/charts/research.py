"""Check which patients currently permit research use of their data, and read their charts.

Every call asks the ledger about each patient, so a revoked consent takes effect immediately and each request
appears in the patient's access log.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from random import SystemRandom
from typing import Final

from consilium.client.operations.charts import access
from consilium.client.operations.charts.charts import read_patient
from consilium.client.operations.network.history import consents_of, in_parts
from consilium.client.operations.records.records import general_compartment
from consilium.client.session import Session
from consilium.contracts.access.access import COMPARTMENTS_PER_REQUEST_MAX
from consilium.contracts.access.consent import PERMIT
from consilium.contracts.kernel.purposes import covers
from consilium.contracts.network import ballot, research
from consilium.contracts.records import records
from consilium.formats.fhir.coded_facts import Resource, resources
from consilium.ledger.errors import Refused

RESEARCH: Final = "HRESCH"
SILENT: Final = "no-basis"
"""The ledger's verdict basis if the patient has neither permitted nor denied access."""
REVOKED: Final = "revoked"
"""The exclusion reason for a patient who has opted out by revoking a consent to research."""
NO_ACCOUNT: Final = "unknown"
CONDITIONAL: Final = "conditional"
"""The exclusion reason for a consent with encrypted conditions, which apply to single records and cannot be checked
for a table row.
"""


async def rules(session: Session) -> ballot.ChangeResearch:
    """Return the network's rules for research.

    Returns:
        Whether the network allows opt-out use, and each person's privacy budget.
    """
    return await session.state(ballot.RESEARCH) or research.DEFAULTS


async def kept_out(
    session: Session, patients: Sequence[bytes], *, by_objection: bool = False, whole: bool = False
) -> dict[bytes, str]:
    """Return the patients whose data the session's institution may not currently use for research.

    Args:
        session: The researching institution's session.
        patients: The patients to check.
        by_objection: Whether to include patients who have made no decision, if the network allows opt-out use.
        whole: Whether to check all sensitivity categories instead of only the general one.

    Returns:
        The reason for each excluded patient.
    """
    by_objection = by_objection and (await rules(session)).opt_out
    silent: set[bytes] = set()
    found = await _compartments(session, patients, whole=whole)
    asked = list(found)
    SystemRandom().shuffle(asked)  # do not reveal the data's order on the chain
    out = dict.fromkeys(set(patients).difference(found.values()), NO_ACCOUNT)
    for start in range(0, len(asked), COMPARTMENTS_PER_REQUEST_MAX):
        part = asked[start : start + COMPARTMENTS_PER_REQUEST_MAX]
        for verdict in (await access.request(session, RESEARCH, compartments=part)).decision.verdicts:
            is_in = verdict.allow or (by_objection and verdict.basis == SILENT)
            if (verdict.obligations or not is_in) and verdict.compartment is not None:
                out.setdefault(found[verdict.compartment], CONDITIONAL if is_in else verdict.basis)
            elif not verdict.allow and verdict.compartment is not None:
                silent.add(found[verdict.compartment])
    unsure = sorted(silent - out.keys())
    revoked = await in_parts(unsure, partial(_has_revoked, session))
    out |= {patient: REVOKED for patient, has in zip(unsure, revoked, strict=True) if has}
    return {one: out[one] for one in patients if one in out}


async def chart_for(session: Session, purpose: str, patient: bytes) -> list[Resource] | None:
    """Return the FHIR resources in the general category of a patient's chart.

    Args:
        purpose: The purpose of use code.
        patient: The patient's id.

    Returns:
        The resources, or None if the ledger denies access for this purpose or the patient has no chart.

    Raises:
        Refused: as `charts.read_patient`.
    """
    found: list[Resource] = []
    is_in = False
    try:
        general, *_ = await general_compartment(session, patient)
        async for part in read_patient(session, session.rpc, purpose, patient, places=[general]):
            is_in = is_in or any(one.allow for one in part.asked.decision.verdicts)
            found += [one for record in part.opened for one in resources(record.payload)]
    except Refused as refusal:
        if refusal.code != "records.unknown_compartment":
            raise
    return found if is_in else None


async def _has_revoked(session: Session, patient: bytes) -> bool:
    """Return whether a patient has ever revoked a consent that may have permitted research, to anybody."""
    return any(
        one.patient == patient
        and one.revoked_ms is not None
        and (
            one.provisions > 1
            or (
                one.effect == PERMIT
                and any(covers(RESEARCH, code) or covers(code, RESEARCH) for code in one.purposes)
            )
        )
        for one in await consents_of(session.rpc, patient)
    )


async def _compartments(session: Session, patients: Sequence[bytes], *, whole: bool) -> Mapping[bytes, bytes]:
    """Map each of the patients' compartments to its patient."""
    opened = await session.states(records.PATIENTS, patients)
    places = {
        place: patient
        for patient, known in zip(patients, opened, strict=True)
        if known is not None
        for place in known.compartments
    }
    if whole:
        return places
    found = await session.states(records.COMPARTMENTS, list(places))
    return {
        place: patient
        for (place, patient), one in zip(places.items(), found, strict=True)
        if one is not None and one.general
    }
