"""Bring one account up to date: its index, its choice, its links and its treatments."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from consilium.client.crypto.tag_keys import TagKey
from consilium.client.discovery import tags as tagging
from consilium.client.discovery.calls import Members
from consilium.client.operations.consent import sharing
from consilium.client.session import Session
from consilium.contracts.people import choices, identity
from consilium.contracts.records.records import PATIENTS
from consilium.contracts.records.tombstones import patient_erased
from consilium.database import Database
from consilium.database.exchange import forms, matches, registrations, schema, work
from consilium.database.exchange.registrations import Outcome, Registration
from consilium.database.people import People
from consilium.gateway.workflows.exchange import (
    choice_steps,
    link_steps,
    merge_steps,
    search_steps,
    treatment_steps,
    undo_steps,
)
from consilium.gateway.workflows.exchange.choice_steps import Standing
from consilium.gateway.workflows.exchange.turn import Turn
from consilium.ingest.choice_forms import ChoiceForms
from consilium.ingest.classification.part2 import IssuedCredentials, Part2Lookup
from consilium.ingest.matching.exchange_backfill import load_registration, note_first_start
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.cache import ExpiringCache

KEY_CACHED_S: Final = 60.0


class ExchangeWorker:
    """Does the exchange's work for one institution. `names` are the members' names by id. The constructor blocks."""

    def __init__(self, institution: Session, database: Database, names: Mapping[bytes, str]) -> None:
        self._session = institution
        self._database = database
        self._names = names
        self._people = People(institution, database)
        self._journal = IntakeJournal(database)
        note_first_start(self._journal)
        self._credentials = IssuedCredentials(institution.rpc)
        self._keys: ExpiringCache[None, TagKey] = ExpiringCache(1, KEY_CACHED_S)
        self._key_lock = asyncio.Lock()

    async def update(self, account: bytes) -> None:
        """Take an account's turn, and schedule its next one. Raises Refused if a step must be repeated."""
        turn = await self._begin(account)
        if turn is not None:
            await self._take(turn)
            if turn.errors:
                raise turn.errors[0]

        def finish() -> None:
            with self._database.write() as transaction:
                work.finish(transaction, account, None if turn is None else turn.next_ms)

        await self._database.run(finish)

    async def _begin(self, account: bytes) -> Turn | None:
        """Return an account's turn, or None if the institution is not its provider."""

        def find() -> Registration | None:
            with self._database.read() as transaction:
                return registrations.find(transaction, account)

        session, registration = self._session, await self._database.query(find)
        if registration is None or (rule := await sharing.rule(session)) is None:
            return None
        members, is_part2 = await Members.of(session), await self.note_part2()
        turn = Turn(session, self._database, self._people, members, rule, registration, is_part2, self._names)

        def is_ours(state: StateReader) -> bool:
            if identity.IDENTITIES.get(state, account) is None or PATIENTS.get(state, account) is None:
                raise Refused("receipt.not_certified", "the patient's enrolment is not certified yet")
            is_active = identity.standing(state, account) is None and not patient_erased(state, account)
            return is_active and choices.holder_of(state, account) == session.identity

        if session.identity not in rule.providers:
            return None
        if not await turn.judge(is_ours):
            return None
        if not registration.is_loaded:  # A sensitive visit from before the exchange began must hide her too.
            if (loaded := await load_registration(session, self._journal, account)) is None:
                return None
            turn.registration = loaded
        return turn

    async def _take(self, turn: Turn) -> None:
        """Run the steps. Those that end access come first, and do not depend on a provider that may be down."""
        await undo_steps.finish_endings(turn, self._journal)
        await link_steps.complete_links(turn)
        await merge_steps.withdraw_joins(turn)
        key, tags = None, turn.registration.tags
        try:
            key = await self.tag_key(turn.members, turn.rule)
            tags = await search_steps.current_tags(turn, key)
        except Refused as refusal:
            key = None
            self._keys.clear()
            turn.errors.append(refusal)
        standing = await choice_steps.apply_choices(turn, tags)
        for form in (await turn.read(forms.of_account, turn.account))[-1:] if standing.has_refused else ():
            if form.state == "waiting":  # Her agreement at a second provider may have made room for it.
                await turn.attempt(ChoiceForms(turn.session, turn.database).submit(form))
        await turn.attempt(treatment_steps.update_treatments(turn, standing))
        if key is not None:
            # Others find a new account only now, when a refusal that was announced earlier applies to it.
            await search_steps.index(turn, key, tags)
            await choice_steps.announce(turn, standing)
            has_joined = await merge_steps.join_links(turn, standing)
            if await search_steps.search(turn, standing) or has_joined:
                await link_steps.complete_links(turn)
                turn.return_at(turn.now_ms)
        outcome = await self._outcome(turn, standing)
        if outcome != turn.registration.outcome:
            await turn.change(lambda stored: replace(stored, outcome=outcome))

    async def _outcome(self, turn: Turn, standing: Standing) -> Outcome:
        states = {match.state for match in await turn.read(matches.of_account, turn.account)}
        grades = {result.grade for result in turn.registration.results.values() if not result.is_provisional}
        if standing.has_refused:
            return "refused"
        if "linked" in states:
            return "linked"
        if "doubtful" in states | grades:
            return "doubtful"
        return "searched" if grades else "indexed" if turn.registration.indexed_keys else "waiting"

    async def tag_key(self, members: Members, rule: choices.ChangeSharing) -> TagKey:
        """Return the key for tags, which this sets up if necessary. Raises Refused as `tags.set_up_key`."""
        async with self._key_lock:
            if (key := self._keys.get(None)) is None:
                key = self._keys[None] = await tagging.set_up_key(members, rule.providers)
            return key

    async def note_part2(self) -> bool:
        """Return whether the institution is a Part 2 programme, and store that for the node's answers."""
        is_part2 = await Part2Lookup(self._session, self._credentials).is_program(self._session.identity)

        def is_stored() -> bool:
            with self._database.read() as transaction:
                return bool(schema.setting(transaction, schema.PART_2)) == is_part2

        def store() -> None:
            with self._database.write() as transaction:
                schema.put_setting(transaction, schema.PART_2, "yes" if is_part2 else "")

        if not await self._database.query(is_stored):
            await self._database.run(store)
        return is_part2
