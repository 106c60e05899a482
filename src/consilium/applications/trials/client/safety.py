"""Safety oversight for the ethics committee: serious adverse reactions, their deadlines and emergency unblindings.

The events and their times are public. The reports and reasons are encrypted for their recipients.
"""

from __future__ import annotations

from dataclasses import dataclass

from consilium.applications.trials.client import queries
from consilium.applications.trials.contract import data, randomisation
from consilium.applications.trials.contract.data import Reaction
from consilium.applications.trials.contract.randomisation import TrialOpening
from consilium.applications.trials.model.private_data import ReasonText, ReportText, unseal
from consilium.client import Session, private_data
from consilium.contracts.api import LetterKind
from consilium.ledger.api import Refused, codec


@dataclass(frozen=True, slots=True)
class Safety:
    """Reactions by id and unblindings by participant. A text is None if it is for other readers or has not arrived."""

    reactions: dict[bytes, tuple[Reaction, str | None]]
    openings: dict[bytes, tuple[TrialOpening, str | None]]


async def look(session: Session, trial: bytes) -> Safety:
    """Return a trial's reactions and unblindings. Raises `trials.unknown`, `letters.*` or `trials.unreadable`."""
    await queries.look(session, trial)
    safety_report = Safety({}, {})
    for reaction_id, reaction in (await queries.reactions(session, trial)).items():
        report = None
        if reaction.sealed is not None and session.identity in (reaction.committee, reaction.owner):
            report = await _read(session, data.REACTION_LETTER, reaction_id, reaction.sealed, ReportText)
        safety_report.reactions[reaction_id] = reaction, None if report is None else report.report
    for participant_id in await queries.subjects(session, trial, randomisation.UNBLINDED.name, 0):
        if (unblinding := await session.state(randomisation.OPENINGS, participant_id)) is not None:
            reason = None
            if session.identity in (unblinding.committee, unblinding.desk):
                reason = await _read(
                    session, randomisation.OPENING_LETTER, participant_id, unblinding.sealed, ReasonText
                )
            safety_report.openings[participant_id] = unblinding, None if reason is None else reason.reason
    return safety_report


async def _read[W: codec.Wire](
    session: Session, data_kind: LetterKind, data_key: bytes, digest: bytes, plaintext_type: type[W]
) -> W | None:
    """Fetch and decrypt private data, or return None if it has not arrived, so that the rest can still be read."""
    try:
        return unseal(
            session.wallet,
            await private_data.fetch(session, (), data_kind, data_key, digest=digest),
            plaintext_type,
        )
    except Refused as refusal:
        if refusal.code != "letters.not_here":
            raise
        return None
