"""Ask every provider for a patient's accounts in an emergency, and group the answers by person."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from itertools import combinations
from typing import Final, NamedTuple

from consilium.client.discovery import queries, tags as tagging
from consilium.client.discovery.calls import Members, ask_each
from consilium.client.discovery.messages import EmergencySearch, Reply
from consilium.client.discovery.queries import Candidate, EmergencyAnswer, Query
from consilium.client.session import Session
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people.choices import ChangeSharing
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.gateway.workflows.exchange.worker import ExchangeWorker
from consilium.ledger.errors import Refused

TAGS_TIMEOUT_S: Final = 8.0


class EmergencyMatches(NamedTuple):
    """The result of an emergency search.

    Attributes:
        certain: The accounts that are certainly the patient's, and `doubtful` those that must open separately.
        is_refused: Whether she refuses emergency access in any account that is certainly hers.
        unanswered: The providers that could not be searched.
    """

    certain: list[Candidate]
    doubtful: list[Candidate]
    is_refused: bool
    unanswered: list[bytes]


async def search(
    institution: Session,
    worker: ExchangeWorker,
    rule: ChangeSharing,
    demographics: Demographics,
    clinician: bytes,
    licence: bytes,
) -> EmergencyMatches:
    """Search at all providers, including the institution itself. A provider that is down delays it by seconds."""
    try:
        async with asyncio.timeout(TAGS_TIMEOUT_S):
            members, keys = await Members.of(institution), discovery.discovery_keys(demographics)
            tags = await tagging.tags_of(
                members, await worker.tag_key(members, rule), keys, is_emergency=True
            )
    except Refused, TimeoutError:
        return EmergencyMatches([], [], False, list(rule.providers))

    async def ask(member: bytes) -> EmergencyAnswer:
        encrypted = queries.encrypt_query(member, tags, Query(bytes(ID_BYTES), demographics))
        request = EmergencySearch(encrypted.locators, encrypted.query, bytes(clinician), bytes(licence))
        reply: Reply = await members.call(member, request, Reply)
        answer = queries.open_emergency_answer(encrypted.key, reply.box)
        if answer.grade == "none" and not reply.is_complete:
            raise Refused("institutions.unreached", f"{member.hex()} has not indexed its patients yet")
        return answer

    return grouped(await ask_each(rule.providers, ask))


def grouped(answers: Mapping[bytes, EmergencyAnswer | Refused]) -> EmergencyMatches:
    """Join the certain answers into one person. If a veto separates any two of them, all become doubtful."""

    def graded(grade: str) -> list[Candidate]:
        return [
            candidate
            for answer in answers.values()
            if not isinstance(answer, Refused) and answer.grade == grade
            for candidate in answer.candidates
        ]

    certain, doubtful = (
        graded("certain"),
        [candidate for candidate in graded("doubtful") if candidate.accounts],
    )
    unanswered = [member for member, answer in answers.items() if isinstance(answer, Refused)]
    if not all(candidate.accounts for candidate in certain):
        return EmergencyMatches([], [], True, unanswered)
    if _has_veto(certain):
        return EmergencyMatches([], [*certain, *doubtful], False, unanswered)
    return EmergencyMatches(certain, doubtful, False, unanswered)


def _has_veto(candidates: Collection[Candidate]) -> bool:
    return any(
        discovery.is_vetoed(first.demographics, second.demographics)
        for first, second in combinations(candidates, 2)
    )
