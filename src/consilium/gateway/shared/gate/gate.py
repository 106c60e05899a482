"""Decide whether a requester is admitted, and which resources the gateway may release to them."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final, Protocol

from consilium.appkit.policy.access import UNLIMITED, access_of
from consilium.appkit.policy.licences import Licence
from consilium.appkit.policy.roles import CLINICIAN
from consilium.client.linking.document import VerifiedLink
from consilium.client.linking.person import AccountGraph, Person
from consilium.database import staff_merges
from consilium.database.staff_merges import MergedPatient
from consilium.gateway.shared.core.requester import FhirRequester, is_foreign
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.ledger_limits import NO_LIMIT, LedgerLimits, Limit
from consilium.gateway.shared.gate.role_limits import RolePolicy, is_staff, limited_to
from consilium.gateway.shared.gate.served_ids import ServedIds
from consilium.gateway.shared.gate.token_limits import covered_patients, may_read
from consilium.ledger.errors import Refused
from consilium.runtime.rate_limit import RateLimiter

LEDGER_TYPES: Final = frozenset({"AuditEvent", "Consent"})
"""Resources that describe the ledger and are not records. An erasure or a denial does not hide them."""


class ReasonCheck(Protocol):
    """Checks why a staff member opens a chart (`staff.reasons`)."""

    async def require(self, requester: FhirRequester, patient: bytes) -> None:
        """Raise Refused `gateway.reason_required` unless the requester treats the patient or has stated a reason."""

    async def require_all(self, requester: FhirRequester, patients: Sequence[bytes]) -> None:
        """Check several charts like `require`."""


class Gate:
    """The authorization gate of one gateway.

    Args:
        ledger: The ledger's limits. Without them, the gate checks only tokens.
        reads_per_minute: The rate limit for each practitioner, or 0 for none.
        evict: Closes a patient's cached charts, after the gate has found a record in them that it must withhold.
        is_permitted_abroad: Asks another network whether a requester may still read its patient's chart.
        policy: The institution's roles. Without them, roles limit nobody.
        reasons: In strict mode, checks why staff open charts.
    """

    def __init__(
        self,
        ledger: LedgerLimits | None = None,
        reads_per_minute: int = 0,
        evict: Callable[[bytes], None] = lambda patient: None,
        is_permitted_abroad: Callable[[FhirRequester, bytes], Awaitable[bool]] | None = None,
        policy: RolePolicy | None = None,
        reasons: ReasonCheck | None = None,
    ) -> None:
        self.reasons: Final = reasons
        self.served_ids: ServedIds | None = None
        """The patients of other networks' records, which the ledger cannot name."""
        self.emergency_accounts: Callable[[bytes, bytes], Awaitable[list[bytes]]] | None = None
        """Returns the accounts that a clinician's emergency search has joined with an account."""
        self._policy = policy
        self._is_permitted_abroad = is_permitted_abroad
        self._ledger = ledger
        self._read_limiter = RateLimiter(reads_per_minute, name="reads") if reads_per_minute else None
        self._evict = evict

    async def admit(self, requester: FhirRequester, *, is_read: bool) -> None:
        """Admit a request. Raises Refused `gateway.too_often`, `identity.suspended` or `credential.lapsed`."""
        if (
            is_read
            and self._read_limiter
            and (wait_s := math.ceil(self._read_limiter.take(requester.session.identity)))
        ):
            raise Refused(
                "gateway.too_often",
                f"the limit is {self._read_limiter.limit} reads per minute; try again in {wait_s} s",
            )
        if error_code := await self._requester_problem(requester):
            raise Refused(error_code, requester.session.identity.hex())

    async def with_roles(
        self,
        requester: FhirRequester,
        *,
        purposes: Collection[str] = (),
        application: str = "",
        needs_licence: bool = True,
    ) -> FhirRequester:
        """Return the requester, limited to what their roles and their licence allow now.

        Args:
            purposes: As in `limited_to`.
            application: As in `limited_to`.
            needs_licence: False for an operation that is open to a person without a licence. It then proceeds even if
                the licence cannot be checked.

        Raises:
            Refused: `gateway.unreachable` or `database.*`.
        """
        if self._ledger is None or self._policy is None or not is_staff(requester):
            return requester
        practitioner, denies_unassigned = requester.session.identity, self._policy.denies_unassigned
        assignment = await self._policy.assignment_of(practitioner)
        is_settled = CLINICIAN in assignment.roles or assignment.has_profession
        needs_licence = needs_licence and not is_settled and (assignment.has_had_role or denies_unassigned)
        licence = await self._ledger.licence_of(requester, is_decisive=needs_licence)
        if licence is None and needs_licence:
            raise Refused("gateway.unreachable", "your licence cannot be checked at present")
        access = access_of(
            assignment,
            licence or Licence.NEVER,
            denies_unassigned=denies_unassigned,
            listed_roles=self._policy.listed_roles.get(practitioner, ()),
        )
        return limited_to(requester, access, purposes, application)

    async def withheld(
        self,
        requester: FhirRequester,
        disclosures: Collection[Disclosure],
        *,
        is_search: bool = False,
        is_write: bool = False,
    ) -> set[Disclosure]:
        """Return the disclosures that must not leave the gateway.

        Args:
            requester: The recipient.
            disclosures: The resources of a response or a notification.
            is_search: Whether the search scope is enough.
            is_write: Whether they answer a write, which must succeed while the node is unreachable.

        Raises:
            Refused: `gateway.unreachable`.
        """
        if not disclosures or await self._requester_problem(requester):
            return set(disclosures)
        if requester.access is UNLIMITED:  # The caller may not have applied the roles.
            requester = await self.with_roles(requester)
        readable_types = {
            resource_type
            for resource_type in {disclosure.type for disclosure in disclosures}
            if may_read(requester, resource_type) or (is_search and requester.scopes.may("s", resource_type))
        }
        accounts = {disclosure.patient for disclosure in disclosures if disclosure.patient}
        covered_accounts = set(await self._covered_accounts(requester, accounts))
        withheld_disclosures = {
            disclosure
            for disclosure in disclosures
            if disclosure.type not in readable_types
            or (disclosure.patient and disclosure.patient not in covered_accounts)
        }
        if requester.scopes.restrictions:
            withheld_disclosures |= {
                disclosure
                for disclosure in disclosures
                if disclosure.entry and not requester.scopes.covers(disclosure.entry)
            }
        chart_disclosures = [
            disclosure
            for disclosure in disclosures
            if disclosure.patient and disclosure.type not in LEDGER_TYPES
        ]
        limits = await self._limits(
            requester,
            sorted({disclosure.patient for disclosure in chart_disclosures}),
            may_be_unknown=is_write,
        )
        for patient, limit in limits.items():
            withheld_disclosures |= await self._forbidden_by(
                limit, [disclosure for disclosure in chart_disclosures if disclosure.patient == patient]
            )
        return withheld_disclosures

    async def hidden_patients(self, requester: FhirRequester, patients: Collection[bytes]) -> set[bytes]:
        """Return the patients whom a list must leave out. Raises Refused `gateway.unreachable`."""
        return {
            patient
            for patient, limit in (await self._limits(requester, patients)).items()
            if limit.hides_patient
        }

    async def limited_patients(self, requester: FhirRequester, patients: Collection[bytes]) -> set[bytes]:
        """Return the patients for whom the ledger restricts this requester. Their unclassified data must be withheld,
        because it could belong to any compartment.

        Raises:
            Refused: `gateway.unreachable`.
        """
        limits = await self._limits(requester, patients)
        return {patient for patient, limit in limits.items() if limit.is_personal}

    async def account_graph(self, accounts: Collection[bytes]) -> AccountGraph:
        """Return the merges and links around these accounts. Raises Refused `rpc.*` or `database.*`."""
        if self._ledger is None:
            return AccountGraph()
        return await self._ledger.people.graph([account for account in accounts if not is_foreign(account)])

    async def add_link(self, link: VerifiedLink) -> None:
        """Store a link that a read has found."""
        if self._ledger is not None:
            await self._ledger.add_link(link)

    async def person(self, account: bytes, requester: FhirRequester | None = None) -> Person:
        """Return the person who has an account, as `persons` does."""
        return (await self.persons([account], requester))[account]

    async def persons(
        self, accounts: Collection[bytes], requester: FhirRequester | None = None
    ) -> dict[bytes, Person]:
        """Return the person of each account. If the requester is a patient's application, it sees no merge."""
        graph = await self.account_graph(accounts)
        if requester is not None and requester.is_patient_app:
            graph = graph.without_merges()
        return {account: graph.person(account) for account in accounts}

    async def readable(self, requester: FhirRequester, person: Person) -> list[bytes]:
        """Return the accounts that the requester's chart of a person may include, in the order of `person.accounts`.

        This grants nothing, because the caller must still open each account under its own decision.
        """
        accounts = await self._covered_accounts(requester, person.accounts)
        hidden_accounts = await self.hidden_patients(requester, accounts)
        return [account for account in accounts if account not in hidden_accounts]

    async def _covered_accounts(self, requester: FhirRequester, accounts: Collection[bytes]) -> list[bytes]:
        """Return the accounts that a token covers. A clinician's launch covers the person, and a patient's own
        application covers only the account that she has authorised.
        """
        if requester.patient is None or requester.is_patient_app or set(accounts) <= {requester.patient}:
            return covered_patients(requester, accounts)
        launch_accounts = (await self.person(requester.patient)).accounts
        return [account for account in accounts if account in launch_accounts]

    async def linked_accounts(self, account: bytes) -> set[bytes]:
        """Return the accounts that the gate knows to be linked or merged with this one."""
        return set() if self._ledger is None else await self._ledger.linked_accounts(account)

    async def merged_patients(
        self, requester: FhirRequester, accounts: Collection[bytes]
    ) -> dict[bytes, MergedPatient]:
        """Return the patient of each account that has a merge in effect. A patient's application sees no merge."""
        if self._ledger is None or requester.is_patient_app:
            return {}
        return await self._ledger.merged_patients(
            [account for account in accounts if not is_foreign(account)]
        )

    async def survivors(self, requester: FhirRequester, accounts: Collection[bytes]) -> dict[bytes, bytes]:
        """Map each account to the one that survives its merges. A token for one patient keeps its own account."""
        patients = await self.merged_patients(requester, accounts) if requester.patient is None else {}
        return {
            account: patients[account].survivor if account in patients else account for account in accounts
        }

    async def one_per_patient(self, accounts: Collection[bytes]) -> set[bytes]:
        """Count merged accounts as one, so that a sender can name a patient by both record numbers."""
        if self._ledger is None or len(accounts) <= 1:
            return set(accounts)
        return staff_merges.one_per_patient(accounts, await self._ledger.merged_patients(accounts))

    async def merged_limit(self, requester: FhirRequester, account: bytes) -> Limit | None:
        """Return the requester's limit for an account if another account's block withholds some of its records."""
        limit = await self._joined_limit(requester, account)
        return limit if limit is not None and (limit.merged_block or limit.institution_block) else None

    async def is_blocked_elsewhere(self, requester: FhirRequester, account: bytes) -> bool:
        """Return whether a pending block or another account's denies the requester a chart that the ledger opens."""
        limit = await self._joined_limit(requester, account)
        return limit is not None and limit.code == "gateway.denied"

    async def is_denied_elsewhere(self, requester: FhirRequester, account: bytes, record_id: bytes) -> bool:
        """Return `is_record_denied` for an account that has a merge or a link. The ledger decides for any other."""
        has_limit = await self._joined_limit(requester, account) is not None
        return has_limit and await self.is_record_denied(requester, account, record_id)

    async def _joined_limit(self, requester: FhirRequester, account: bytes) -> Limit | None:
        """Return the requester's limit for an account that has a merge, a link or a pending block."""
        if (
            self._ledger is None
            or is_foreign(account)
            or await self._ledger.is_known_open(requester, account)
        ):
            return None
        graph = await self._ledger.people.stored_graph([account])
        if not (graph.links or graph.merged or await self._ledger.pending_blocks(requester, [account])):
            return None
        return (await self._limits(requester, [account], may_be_unknown=True)).get(account)

    def forget_limits(self, accounts: Collection[bytes]) -> None:
        """Look up these accounts' limits again on the next request, because a merge has changed them."""
        for account in accounts:
            if self._ledger is not None:
                self._ledger.close_of(account)

    async def is_record_denied(
        self, requester: FhirRequester, patient: bytes, record_id: bytes | None
    ) -> bool:
        """Return whether the ledger denies the requester a record that they want to change.

        `record_id` is None for a queued record, which could belong to any compartment. If the node is unreachable and
        the patient was never checked, the write may proceed.
        """
        limit = (await self._limits(requester, [patient], may_be_unknown=True)).get(patient)
        if limit is None or self._ledger is None:
            return False
        if record_id is None or limit.hides_patient:
            return limit.is_personal
        return bool(await self._ledger.denied_records(limit, [record_id]))

    async def forbidden_records(
        self, requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes]
    ) -> set[bytes]:
        """Return the records that were erased, or are in a category that the patient has denied the requester."""
        if self._ledger is None:
            return set()
        limit = (await self._limits(requester, [patient], may_be_unknown=True)).get(patient)
        denied_ids = set() if limit is None else await self._ledger.denied_records(limit, record_ids)
        return denied_ids | await self._ledger.erased_records(record_ids)

    async def fingerprint(self, requester: FhirRequester, patients: Collection[bytes]) -> bytes:
        """Return a hash of the erasures and denials that restrict the requester's access to these patients. A stored
        result is valid only while the hash is unchanged.

        Raises:
            Refused: `gateway.unreachable`.
        """
        limits = await self._limits(requester, patients)
        limit_summaries: list[tuple[bytes, object, object]] = sorted(
            (patient, limit.code, sorted(limit.denied)) for patient, limit in limits.items()
        )
        limit_summaries += sorted(
            (patient, limit.merged_block, limit.institution_block)
            for patient, limit in limits.items()
            if limit.merged_block or limit.institution_block
        )
        return hashlib.sha256(repr(limit_summaries).encode()).digest() if limits else b""

    async def _requester_problem(self, requester: FhirRequester) -> str:
        return "" if self._ledger is None else (await self._ledger.of_requester(requester)).code

    async def _limits(
        self, requester: FhirRequester, patients: Collection[bytes], *, may_be_unknown: bool = False
    ) -> dict[bytes, Limit]:
        """Return the ledger's access restrictions on the requester for each of these patients who has any."""
        if self._ledger is None:
            return {}
        limits_by_patient = await self._ledger.of_patients(
            requester, [patient_id for patient_id in patients if not is_foreign(patient_id)]
        )
        for patient_id in filter(is_foreign, patients):
            is_permitted = self._is_permitted_abroad is not None and await self._is_permitted_abroad(
                requester, patient_id
            )
            limits_by_patient[patient_id] = NO_LIMIT if is_permitted else Limit("gateway.denied")
        if not may_be_unknown and any(patient_id not in limits_by_patient for patient_id in patients):
            raise Refused("gateway.unreachable", "erasures and denials cannot be checked at present")
        return {patient: limit for patient, limit in limits_by_patient.items() if limit != NO_LIMIT}

    async def _forbidden_by(self, limit: Limit, disclosures: Collection[Disclosure]) -> set[Disclosure]:
        """Return the resources of one patient that an access restriction forbids the gateway to release."""
        if limit.code or self._ledger is None:
            return set(disclosures)
        denied_records = await self._ledger.denied_records(
            limit, sorted(disclosure.record for disclosure in disclosures if disclosure.record)
        )
        forbidden_disclosures = {
            disclosure for disclosure in disclosures if disclosure.record in denied_records
        }
        for patient in sorted({disclosure.patient for disclosure in forbidden_disclosures}):
            self._evict(patient)  # A denial can begin, and an emergency can end, without an event.
        return forbidden_disclosures
