"""Find the clinicians who are responsible for a notice, and act for them while nobody is logged in."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import Final

from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.database import Database, inbox
from consilium.gateway.shared.core.requester import PORTAL, FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.workflows.inbox.routes import is_clinician
from consilium.gateway.workflows.staff.routes import People
from consilium.ledger.errors import Refused

READERS_MAX: Final = 8
"""How many of a team's clinicians are tried before a record counts as forbidden to the team."""
_ENDED: Final = ("identity.suspended", "credential.lapsed")


class Roster:
    """The institution's staff. `session_of` returns a session that signs as one of them."""

    def __init__(
        self,
        institution: Session,
        database: Database,
        gate: Gate,
        staff: People,
        session_of: Callable[[bytes], Awaitable[Session]],
    ) -> None:
        self._institution = institution
        self._database = database
        self._gate = gate
        self._staff = staff
        self._session_of = session_of
        self._unknown_wallet = Wallet.create("prediction", "practitioner")

    def predicted(self, person: bytes) -> FhirRequester:
        """Return a requester that serves only to predict decisions, because the ledger does not know its key.

        A real session may need a new key, whose transaction would show that a forbidden record concerned the person.
        """
        institution = self._institution
        session = Session(
            institution.rpc,
            institution.genesis,
            self._unknown_wallet,
            clock_ms=lambda: institution.clock_ms,
            sender=person,
        )
        return FhirRequester(session, client=PORTAL, automated=True)

    async def signing(self, requester: FhirRequester) -> FhirRequester:
        """Return a predicted requester with a session that the ledger accepts."""
        return replace(requester, session=await self._session_of(requester.session.identity))

    async def clinician(self, person: bytes) -> FhirRequester | None:
        """Return a predicted requester with a staff member's roles, or None if they are no longer a clinician."""
        requester = self.predicted(person)
        try:
            await self._gate.admit(requester, is_read=False)
        except Refused as refusal:
            if refusal.code not in _ENDED:
                raise
            return None
        requester = await self._gate.with_roles(requester)
        return requester if is_clinician(requester) else None

    async def readers(self, clinician: bytes, team_id: str) -> AsyncIterator[FhirRequester]:
        """Yield who may read for a follower: its clinician, then its team, and last those who are absent.

        All of the institution's clinicians replace a team that has no clinician left.
        """
        staff_ids, teams, absent_ids = await self._database.query(self.load)
        own_teams = (key for key, team in sorted(teams.items()) if clinician in team.members)
        team = teams.get(team_id or next(own_teams, ""))
        for members in (team.members if team else (), sorted(staff_ids)):
            people = [person for person in dict.fromkeys((clinician, *members)) if person in staff_ids]
            count = 0
            for person in sorted(people, key=absent_ids.__contains__) if members else ():
                if count < READERS_MAX and (requester := await self.clinician(person)) is not None:
                    count += 1
                    yield requester
            if count:
                return

    def load(self) -> tuple[set[bytes], dict[str, inbox.Team], set[bytes]]:
        """Return the ids of all staff, the teams, and the ids of those who are absent now. This blocks."""
        staff_ids, now_ms = {person for person, _ in self._staff()}, self._institution.clock_ms
        with self._database.read() as transaction:
            absences = inbox.absences(transaction)
            absent_ids = {person for person, until_ms in absences.items() if until_ms > now_ms}
            return staff_ids, inbox.teams(transaction), absent_ids
