"""Report the members whose licence has lapsed. Every node does so, because any member may propose the consequences.

A member is an institution that runs a validator. Its licence has lapsed if an issuer has licensed it, and none of
those licences is valid now. The ledger does not require a licence, so a member that never had one is not reported.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from consilium.contracts.kernel import keys
from consilium.contracts.people import credentials, identity
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.validators import ValidatorSet
from consilium.node.stores.state_scan import Row, search
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import when_changed
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place

CHECK_EVERY_S: Final = 2.0
EVENTS_PAGE: Final = 4_096
REASONS: Final = {
    "credential.expired": "has expired",
    "credential.revoked": "was revoked",
    "credential.issuer_not_accredited": "comes from an issuer that is no longer accredited",
}


class LicenceWatch:
    """Follows the members' licences. `names` returns the nodes' names by key."""

    def __init__(
        self,
        chain: ChainStore,
        validators: Callable[[], ValidatorSet],
        names: Callable[[], Mapping[bytes, str]],
    ) -> None:
        self._chain = chain
        self._validators = validators
        self._names = names
        self._licences: dict[bytes, set[bytes]] = {}
        """The ids of each institution's licences."""
        self._cursor = Place(0, EVENT_INDEX_LAST)
        self._lapsed: list[dict[str, str]] = []

    def status(self) -> dict[str, Any]:
        """Return the `licences` section of `NodeApi.status`."""
        lapsed_members = self._lapsed
        warning = "; ".join(
            f"the licence of {member['name'] or member['institution']} {member['reason']}"
            for member in lapsed_members
        )
        return {"lapsed": lapsed_members, "warning": warning}

    def job(self) -> Periodic:
        """Declare the job that scans the state once, and then follows new licences."""
        check = when_changed(
            lambda: (self._chain.tip.height, self._validators().hash, dict(self._names())),
            lambda: asyncio.to_thread(self.check),
        )
        return Periodic("licence watch", CHECK_EVERY_S, check, wait_first=False, prepare=self.scan)

    async def scan(self) -> None:
        """Find the existing licences."""
        self._cursor = Place(self._chain.tip.height, EVENT_INDEX_LAST)
        for licence_id, subject in await search(self._chain, self._licences_in):
            self._licences.setdefault(subject, set()).add(licence_id)

    def check(self) -> None:
        """Read the licences that were issued since the last call, and check all members. Blocks on disk I/O."""
        while True:
            page, next_cursor = self._chain.events_of_kinds(
                self._cursor, EVENTS_PAGE, [credentials.ISSUED.name]
            )
            for event in page:
                issue_event = codec.decode(event.data, credentials.IssueCredential, EVENT_BYTES_MAX)
                if self._is_relevant(issue_event.kind, issue_event.subject):
                    self._licences.setdefault(issue_event.subject, set()).add(issue_event.credential)
            if next_cursor == self._cursor:
                break
            self._cursor = next_cursor
        names = self._names()
        members = {
            validator.institution: names.get(validator.key, "") for validator in self._validators().validators
        }
        self._lapsed = [
            {"name": name, "institution": member.hex(), "reason": reason}
            for member, name in members.items()
            if (reason := self._lapse_reason(member))
        ]

    def _lapse_reason(self, member: bytes) -> str:
        """Return why the member's newest licence is invalid if it has no valid one, or an empty string."""
        state, time_ms = self._chain.state, self._chain.tip.time_ms
        problems = []
        for licence_id in self._licences.get(member, ()):
            credential = credentials.CREDENTIALS.get(state, licence_id)
            problem = credentials.problem_of(state, licence_id, member, credentials.LICENCE, time_ms)
            if problem is None:
                return ""
            problems.append(
                (0 if credential is None else credential.issued_ms, REASONS.get(problem, "is invalid"))
            )
        return max(problems)[1] if problems else ""

    def _licences_in(self, rows: Iterator[Row]) -> Iterator[tuple[bytes, bytes]]:
        for _, key, value in rows:
            if key[:1] == keys.CREDENTIAL:
                credential = credentials.CREDENTIALS.decode(value)
                if self._is_relevant(credential.kind, credential.subject):
                    yield key[1:], credential.subject

    def _is_relevant(self, kind: str, subject: bytes) -> bool:
        subject_identity = (
            identity.IDENTITIES.get(self._chain.state, subject) if kind == credentials.LICENCE else None
        )
        return subject_identity is not None and subject_identity.kind == identity.INSTITUTION
