"""Map the identity provider's users to practitioners on the ledger.

An unknown user is enrolled at first login if `enrols_staff` is set. Otherwise an administrator adds them in the
portal, or the operator with `consilium gateway staff add`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.operations.identity import identity as identity_operations
from consilium.client.operations.records import records
from consilium.client.pending_restrictions import RestrictingSession, RestrictionPending
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.database import pending_restrictions
from consilium.gateway.protocols.smart import accounts
from consilium.gateway.protocols.smart.directory import GroupMapping
from consilium.gateway.protocols.smart.provider import AuthenticatedUser
from consilium.gateway.protocols.smart.store import Person, Store
from consilium.gateway.shared.state import locks, rows
from consilium.ledger.errors import Refused

SUBJECT_CHARS_MAX: Final = 255
"""OpenID Connect's limit for the length of a subject."""
NAME_CHARS_MAX: Final = 128


Named = Callable[[bytes, str], None]
"""A callback that receives the id and display name of a newly enrolled practitioner."""


class Staff:
    """Resolves and enrols staff, using the institution's session."""

    def __init__(
        self,
        institution: Session,
        store: Store,
        enrols: bool,
        on_enrolled: Named,
        end_session_keys: Callable[[bytes], Awaitable[None]] | None = None,
        groups: GroupMapping | None = None,
    ) -> None:
        self._groups = groups
        self._end_session_keys = end_session_keys
        self._institution = institution
        self._store = store
        self._enrols = enrols
        self._on_enrolled = on_enrolled

    async def log_in(self, user: AuthenticatedUser) -> Person:
        """Return the staff member for a provider's user, and bind their login to the user's account.

        A user whom the provider has renamed stays the same practitioner, so that patients' blocks still apply.

        Raises:
            Refused: `smart.other_account`, `smart.no_group`, or as `find`.
        """
        if not user.issuer:
            return await self.find(user.subject, user.name)
        database, account = self._store.database, accounts.ProviderAccount(user.issuer, user.login)
        bound_person = await database.query(accounts.bound_person, self._store, account)
        if self._groups is not None and not self._groups.admits(user.groups):
            if bound_person is not None:
                await database.run(self._groups.update_roles, bound_person.practitioner, ())
                await self._end_logins(bound_person.practitioner)
            raise Refused("smart.no_group")
        person = (
            await database.query(self._store.person, user.subject)
            or bound_person
            or await self.find(user.subject, user.name)
        )
        await database.run(accounts.bind, self._store, person, account)
        if self._groups is not None:
            await database.run(self._groups.update_roles, person.practitioner, user.groups)
        return person

    async def find(self, subject: str, name: str = "") -> Person:
        """Return the staff member for a subject, enrolling them if allowed.

        Raises:
            Refused: `smart.unknown_person`, `smart.login_failed`, or as `records.enrol`.
        """
        if not 0 < len(subject) <= SUBJECT_CHARS_MAX:
            raise Refused("smart.login_failed", f"the subject must have 1 to {SUBJECT_CHARS_MAX} characters")
        database = self._store.database
        if (person := await database.query(self._store.person, subject)) is not None:
            return person
        if not self._enrols:
            raise Refused("smart.unknown_person", f"the user {subject} is not linked to a practitioner")
        async with locks.exclusive(database, "staff", rows.utf8(subject)):
            person = await database.query(self._store.person, subject)
            return person or await self._enrol(subject, name[:NAME_CHARS_MAX])

    async def add(self, subject: str, name: str, assign_roles: Callable[[bytes], None]) -> Person | None:
        """Enrol a new staff member, or return None if the subject is taken.

        `assign_roles` receives the practitioner's id before the login exists, so the person is never without a role.
        """
        database = self._store.database
        async with locks.exclusive(database, "staff", rows.utf8(subject)):
            if await database.query(self._store.person, subject) is not None:
                return None
            return await self._enrol(subject, name, assign_roles)

    async def suspended(self, practitioners: Sequence[bytes]) -> set[bytes]:
        """Return the practitioners whom the institution has suspended, on the ledger or so far only here."""
        identities = await self._institution.states(identity.IDENTITIES, practitioners)
        database = self._store.database
        pending_suspensions = (await database.query(pending_restrictions.enforced, database)).suspended
        return {
            practitioner
            for practitioner, record in zip(practitioners, identities, strict=True)
            if practitioner in pending_suspensions or (record is not None and record.status != "active")
        }

    async def set_active(
        self, practitioner: bytes, is_active: bool, *, may_stay_pending: bool = False
    ) -> bool:
        """Reinstate or suspend a practitioner. A suspension also ends their logins, which a reinstatement does not
        bring back. Repeating the call changes nothing.

        Return whether the ledger has the change. With `may_stay_pending`, a suspension does not wait out an outage.
        """
        change = identity_operations.reinstate if is_active else identity_operations.suspend
        is_restriction, is_on_ledger = may_stay_pending and not is_active, True
        try:
            await change(
                RestrictingSession(self._institution) if is_restriction else self._institution, practitioner
            )
        except RestrictionPending:
            is_on_ledger = False
        except Refused as refusal:
            if refusal.code != "identity.status_unchanged":
                raise
        if not is_active:
            await self._end_logins(practitioner)
        return is_on_ledger

    async def _end_logins(self, practitioner: bytes) -> None:
        database = self._store.database
        for grant in await database.query(self._store.grants_of, practitioner):
            await database.run(self._store.end, grant)
        if self._end_session_keys is not None:
            await self._end_session_keys(practitioner)

    def people(self) -> list[Person]:
        """Return all staff members. This blocks."""
        return self._store.people()

    def everybody(self) -> list[tuple[bytes, str]]:
        """Return each staff member's practitioner id and name. This blocks."""
        return [(person.practitioner, person.name or person.subject) for person in self._store.people()]

    async def _enrol(
        self, subject: str, name: str, assign_roles: Callable[[bytes], None] | None = None
    ) -> Person:
        wallet = Wallet.create(name, "practitioner")
        encrypted_root = boxes.seal_to(self._institution.wallet.encryption_public, wallet.root)
        person = Person(subject, wallet.identity, name, encrypted_root)
        await records.enrol(self._institution, identity.PRACTITIONER, wallet)
        if assign_roles is not None:
            await self._store.database.run(assign_roles, wallet.identity)
        await self._store.database.run(self._store.put_person, person)
        await asyncio.to_thread(self._on_enrolled, wallet.identity, name)
        return person
