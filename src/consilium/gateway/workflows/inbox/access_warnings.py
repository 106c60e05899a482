"""Warn those who follow a patient's chart before their access to other providers' records ends.

For example, Ada permits her family doctor's practice for 30 days. He then has a waiting item, which opens five days
before the end unless she extends the permit. If she withdraws it, the item opens immediately.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.client.certified_state import judge_in_rounds
from consilium.client.discovery.permissions import general_compartment
from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.contracts.access import consent, delegation, treatment
from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import gather
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import choices, preferences
from consilium.contracts.records import records, takeover
from consilium.database import Database, DatabaseTransaction, following, inbox, people
from consilium.database.jobs import Follower
from consilium.gateway.shared.core.requester import TREATMENT
from consilium.ledger.state import StateReader

WARN_BEFORE_MS: Final = 5 * DAY_MS
"""The exchange renews a treatment earlier than this, so only a failed renewal causes a warning."""
HORIZON_MS: Final = 2**47
"""Access without an end counts as ending at this time, which can still be shown as a date."""
EXTENSIONS_MAX: Final = 8
_BOOKMARK: Final = "access bookmark"
_EVENTS: Final = (
    *(consent.GRANTED, consent.REVOKED, delegation.PASSED_ON, treatment.ATTESTED, treatment.ENDED),
    *(choices.CHOSEN, preferences.CHANGED, takeover.COMPLETED),
    records.COMPLETED,  # A new record can start or end a following.
)


class Access(NamedTuple):
    """The access to one `account` of a clinician and a team that follow the same person's account `followed`."""

    followed: bytes
    account: bytes
    clinician: bytes
    team: str

    @property
    def item_name(self) -> str:
        """The name of the warning among the items of `followed`."""
        return f"access of {self.clinician.hex()} {self.team} to {self.account.hex()}"


class AccessEnds(NamedTuple):
    """When each follower's access to each of a person's `accounts` ends. It is 0 without access."""

    accounts: Sequence[bytes]
    ends_ms: dict[Access, int]


class AccessWarnings:
    """Declares the `job` that keeps the warnings up to date. The constructor blocks."""

    def __init__(self, institution: Session, database: Database) -> None:
        self._institution = institution
        self._database = database
        database.prepare(people.SCHEMA)
        self.job = Follower[AccessEnds](
            name="inbox.access",
            database=database,
            rpc=institution.rpc,
            clock_ms=lambda: institution.clock_ms,
            kinds=[kind.name for kind in _EVENTS],
            load_bookmark=lambda transaction: inbox.bookmark(transaction, _BOOKMARK),
            save_bookmark=lambda transaction, text: inbox.put_setting(transaction, _BOOKMARK, text),
            find=self._find_after,
            apply=self._store,
            patient_of=lambda event: event.subjects[0],
            order_by=lambda event: event.subjects[0],
            starts_now=True,
        )

    async def update(self, patient: bytes) -> None:
        """Update a patient's warnings after her followers have changed. Raises Refused `rpc.*` or `database.*`."""

        def store(access_ends: AccessEnds) -> None:
            with self._database.write() as transaction:
                self._store(transaction, access_ends)

        if access_ends := await self._find(patient):
            await self._database.run(store, access_ends)

    async def _find_after(self, entry: EventAt) -> AccessEnds | None:
        event = entry.event
        is_others_record = (
            event.kind == records.COMPLETED.name and event.subjects[1] != self._institution.identity
        )
        return await self._find(event.subjects[0], is_others_record=is_others_record)

    async def _find(self, patient: bytes, *, is_others_record: bool = False) -> AccessEnds | None:
        """Return None if nothing can change. Another institution's record ends no access that has a warning."""
        own_id, now_ms = self._institution.identity, self._institution.clock_ms

        def read() -> tuple[Sequence[bytes], set[Access], bool]:
            with self._database.read() as transaction:
                accounts = people.person_in(transaction, patient).accounts
                accesses = {
                    Access(follower.patient, account, follower.clinician, follower.team)
                    for follower in following.followers_of(transaction, accounts, now_ms)
                    if follower.follows_chart
                    for account in accounts
                }
                if is_others_record and accesses:
                    items = (
                        inbox.find(transaction, access.followed, access.item_name) for access in accesses
                    )
                    return (
                        accounts,
                        accesses,
                        not all(item and item.kind == "sharing-ending" for item in items),
                    )
                return accounts, accesses, bool(accesses or _warnings(transaction, accounts))

        accounts, accesses, is_relevant = await self._database.query_grouped(read)
        if not is_relevant:
            return None
        now_ms = max(now_ms, await self._institution.tip_ms())
        ends_ms = await judge_in_rounds(
            self._institution.rpc.states,
            lambda state: {
                access: _end_ms(state, access.clinician or own_id, access.account, now_ms)
                for access in accesses
            },
        )
        return AccessEnds(accounts, ends_ms)

    def _store(self, transaction: DatabaseTransaction, access_ends: AccessEnds) -> None:
        now_ms = self._institution.clock_ms
        stored_items = {
            (item.patient, item.name): item for item in _warnings(transaction, access_ends.accounts)
        }
        for access, end_ms in access_ends.ends_ms.items():
            (patient, _, clinician, team), name = access, access.item_name
            stored = stored_items.pop((patient, name), None)
            stored_end_ms = stored.parts[0].time_ms if stored else 0
            if end_ms == stored_end_ms or (not end_ms and stored_end_ms <= now_ms):
                continue
            part = inbox.Part(
                "End of our access to her records from other providers", time_ms=end_ms or now_ms
            )
            item = inbox.Item(patient, name, "sharing-ended", (part,), clinician=clinician, team=team)
            if end_ms:
                # A short permit, such as one for a single visit, is reported only when it ends.
                is_short = end_ms - WARN_BEFORE_MS <= now_ms
                item = replace(
                    item, kind="sharing-ending", due_ms=end_ms - (0 if is_short else WARN_BEFORE_MS)
                )
            version = stored.version + 1 if stored else 1
            inbox.save(transaction, inbox.assigned(transaction, replace(item, version=version), now_ms))
        for item in stored_items.values():  # Their clinicians no longer follow her.
            inbox.save(transaction, replace(item, parts=()))


def _warnings(transaction: DatabaseTransaction, accounts: Sequence[bytes]) -> list[inbox.Item]:
    items = (item for account in accounts for item in inbox.of_patient(transaction, account))
    return [item for item in items if item.name.startswith("access of ")]


def _end_ms(state: StateReader, reader: bytes, patient: bytes, now_ms: int) -> int:
    """Return when the last of a reader's permits and treatments ends, or 0 if none opens the general records now."""
    general_id = general_compartment(state, patient)
    facts, end_ms = dataclasses.replace(gather(state, reader, patient, now_ms), glasses=()), 0
    for _ in range(EXTENSIONS_MAX if general_id else 0):
        ruling = decide(Question(facts, general_id or b"", True, TREATMENT, end_ms or now_ms))
        if not ruling.allow or end_ms == HORIZON_MS:
            break
        end_ms = min(ruling.until_ms or HORIZON_MS, HORIZON_MS)
    return end_ms
