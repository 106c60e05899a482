"""Dispatch operations to their contracts, implementing the interface that `ledger.execution` needs.

`SHARED` holds the contracts that every network has, and higher layers pass in the applications. A network's state
determines which versions are in force for a block (`network.rules`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.contracts.access import (
    access,
    consent,
    death,
    delegation,
    disclosures,
    emergency,
    lost_keys,
    mandates,
    readings,
    relatives,
    representatives_consent,
    sharing,
    summaries,
    treatment,
)
from consilium.contracts.custody import (
    erasure_restoration,
    later_records,
    managed,
    members_attest,
    patient_authors,
    resharing,
)
from consilium.contracts.erasure import (
    erasure,
    retention,
    retention_rules,
)
from consilium.contracts.kernel import (
    facts,
    settings,
    switches,
    weights,
)
from consilium.contracts.kernel.keys import APPLICATION, APPLICATION_PREFIX_BYTES
from consilium.contracts.kernel.operation import (
    Contract,
    EventKind,
    OperationSpec,
    Rank,
    Slot,
)
from consilium.contracts.network import (
    admission,
    adoption,
    allowances,
    documents,
    governance,
    offline_key,
    operators,
    quotas,
    renewal,
    replication,
    research,
    rules,
)
from consilium.contracts.people import (
    carried,
    choices,
    credentials,
    guardianship,
    guests,
    identity,
    licences,
    online_keys,
    preferences,
    representation,
    sessions,
    teams,
)
from consilium.contracts.records import (
    records,
    takeover,
)
from consilium.contracts.writing import (
    amended,
    contributions,
    corrections,
    provider_rules,
    segments,
    standing,
    versions,
    writing,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX, OperationContext
from consilium.ledger.state import Overlay, StateReader
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Operation
from consilium.ledger.validators import ValidatorSet
from consilium.ledger.weight import NAME_BYTES

_FIRST: Final = (
    identity.CONTRACT,
    records.CONTRACT,
    consent.RELEASED_CONTRACT,
    access.CONTRACT,
    disclosures.CONTRACT,
    governance.CONTRACT,
    settings.CONTRACT,
    quotas.CONTRACT,
    sessions.CONTRACT,
    credentials.CONTRACT,
    representation.RELEASED_CONTRACT,
    teams.CONTRACT,
    treatment.CONTRACT,
    mandates.CONTRACT,
    emergency.CONTRACT,
    preferences.RELEASED_CONTRACT,
    delegation.CONTRACT,
    takeover.CONTRACT,
    retention.CONTRACT,
    erasure.CONTRACT,
    summaries.CONTRACT,
)

_SECOND: Final = (*_FIRST, rules.CONTRACT, facts.CONTRACT, carried.CONTRACT)
_AMENDED: Final = {
    contract.name: contract
    for contract in (
        amended.RECORDS,
        amended.TREATMENT,
        amended.EMERGENCY,
        consent.CONTRACT,
        representation.CONTRACT,
    )
}
"""The contracts that protocol version 3 amends. Each differs from version 2 in one handler."""
_THIRD: Final = (
    *(_AMENDED.get(contract.name, contract) for contract in _SECOND),
    documents.CONTRACT,
    writing.CONTRACT,
    readings.CONTRACT,
)
_LATEST: Final = {
    contract.name: contract
    for contract in (preferences.CONTRACT, corrections.ERASURE, adoption.CONTRACT, admission.CONTRACT)
}
_FOURTH: Final = (
    *(_LATEST.get(contract.name, contract) for contract in _THIRD),
    corrections.CONTRACT,
    guests.CONTRACT,
)
_CHANGED_IN_FIFTH: Final[tuple[Contract, ...]] = (
    licences.CREDENTIALS,  # a practitioner's access ends with their last licence
    members_attest.ERASURE,  # every member attests the erasure of a whole patient
    retention_rules.CONTRACT,  # standing rules that retain an application's data
)
"""The contracts that protocol version 5 changes. Each replaces version 4's contract of the same name."""
_NEW_IN_FIFTH: Final[tuple[Contract, ...]] = (
    renewal.CONTRACT,  # key replacement after a theft or a departure
    research.CONTRACT,  # the vote on the rules for research
    replication.CONTRACT,  # the vote on the replication factor
    allowances.CONTRACT,  # the vote on an allowance for an initial load
    resharing.CONTRACT,  # re-sharing of compartment keys, and leaving
)
_FIFTH: Final = tuple(
    {contract.name: contract for contract in (*_FOURTH, *_CHANGED_IN_FIFTH, *_NEW_IN_FIFTH)}.values()
)
_CHANGED_IN_SIXTH: Final[tuple[Contract, ...]] = (
    relatives.CONSENT,  # consents that name a relative, the share link of a guardian or a foreign party
    patient_authors.ERASURE,  # a patient who supplied records is not one of their holders
)
"""The contracts that protocol version 6 changes. Each replaces version 5's contract of the same name."""
_NEW_IN_SIXTH: Final[tuple[Contract, ...]] = (
    death.CONTRACT,  # deaths and executors
    contributions.CONTRACT,  # patient-supplied records
)
_SIXTH: Final = tuple(
    {contract.name: contract for contract in (*_FIFTH, *_CHANGED_IN_SIXTH, *_NEW_IN_SIXTH)}.values()
)
_CHANGED_IN_SEVENTH: Final[tuple[Contract, ...]] = (
    guardianship.REPRESENTATION,  # two institutions end a guardianship
    representatives_consent.CONSENT,  # a representative cannot lift a denial or exceed their own rights
    erasure_restoration.ERASURE,  # a guardian's erasure waits, and a receipt restores a lost erasure
)
"""The contracts that protocol version 7 changes. Each replaces version 6's contract of the same name."""
_NEW_IN_SEVENTH: Final[tuple[Contract, ...]] = (
    lost_keys.CONTRACT,  # removing a lost device, and reviewing what lost keys granted
    managed.CONTRACT,  # managed wallets that need their institution's key
    offline_key.CONTRACT,  # an institution's offline key, and online keys that are limited by use
    operators.CONTRACT,  # two operators for an institution's votes and key changes
)
_SEVENTH: Final = tuple(
    {contract.name: contract for contract in (*_SIXTH, *_CHANGED_IN_SEVENTH, *_NEW_IN_SEVENTH)}.values()
)
_CHANGED_IN_EIGHTH: Final[tuple[Contract, ...]] = (
    standing.RECORDS,  # a bundle of corrections needs no basis of its own
    standing.CORRECTIONS,  # an author announces such a bundle
)
"""The contracts that protocol version 8 changes. Each replaces version 7's contract of the same name."""
_EIGHTH: Final = tuple({contract.name: contract for contract in (*_SEVENTH, *_CHANGED_IN_EIGHTH)}.values())
_NINTH: Final = tuple({contract.name: contract for contract in (*_EIGHTH, segments.RECORDS)}.values())
"""Protocol version 9 adds only segments, so that they have a vote of their own."""
_CHANGED_IN_TENTH: Final[tuple[Contract, ...]] = (
    provider_rules.TREATMENT,  # only a provider attests, and only the patient, her holder or a custodian witnesses
    provider_rules.CONSENT,  # a protected account's permit names its readers
    versions.ACCESS,  # an earlier version needs the newest version's categories
    later_records.ERASURE,  # a listing is erased with its record, and a guardian erases no later record
    sharing.CONTRACT,  # the members' default for sharing, and each patient's choice
)
"""The contracts that protocol version 10 changes or adds."""
_TENTH: Final = tuple({contract.name: contract for contract in (*_NINTH, *_CHANGED_IN_TENTH)}.values())
_KEPT_AFTER_RETURN: Final = (managed.CONTRACT, offline_key.CONTRACT)
"""The contracts that a network keeps if it returns from version 7 to an earlier one. Protected accounts and online keys
keep their limits, so they also need the operations that satisfy and renew them.
"""

SHARED: Final[Mapping[int, tuple[Contract, ...]]] = {
    1: _FIRST,
    2: _SECOND,
    3: _THIRD,
    4: _FOURTH,
    5: _FIFTH,
    6: _SIXTH,
    7: _SEVENTH,
    8: _EIGHTH,
    9: _NINTH,
    10: _TENTH,
}
"""The shared contracts by protocol version. Old versions must remain, so that old blocks can be replayed."""
CONTRACTS: Final = SHARED[max(SHARED)]

# A bug in a contract must reject the transaction identically on every node, instead of halting all nodes on the
# same block. These exceptions depend only on the input and state. RecursionError and MemoryError depend on the
# machine, so they propagate and stop only the affected node.
FAULTS: Final = (ArithmeticError, AttributeError, LookupError, TypeError, ValueError)


class Registry:
    """Implements `ledger.execution.Contracts` for the contracts that it is given."""

    _may_have_guest_reserves = True

    def __init__(self, contracts: Sequence[Contract] = CONTRACTS) -> None:
        """Index the contracts. Raises ValueError if two claim the same operation, event kind or state prefix."""
        self.contracts: tuple[Contract, ...] = tuple(contracts)
        self.operations: Mapping[str, OperationSpec] = _index_unique(
            (spec.name, spec) for contract in contracts for spec in contract.operations
        )
        self.events: Mapping[str, EventKind] = _index_unique(
            (kind.name, kind) for contract in contracts for kind in contract.events
        )
        self.slots: Mapping[bytes, Slot[Any]] = _index_unique(
            (slot.prefix, slot) for contract in contracts for slot in contract.slots
        )
        has_operators = "operators.sign" in self.operations
        self._two_person_operations = frozenset(
            name for name, spec in self.operations.items() if has_operators and operators.concerns(spec)
        )
        self._ranks = {name: int(spec.rank) for name, spec in self.operations.items()}
        self._quotas = {name: spec.quota for name, spec in self.operations.items()}
        self._limited_by_protection = dict.fromkeys(filter(managed.is_limited, self.operations))

    def slot_of(self, key: bytes) -> Slot[Any] | None:
        """Return the slot that owns a state key, or None."""
        return self.slots.get(key[: APPLICATION_PREFIX_BYTES if key[:1] == APPLICATION else 1])

    def authorise(self, context: OperationContext) -> None:
        """Check that the context's key is authorised to sign for its sender.

        Raises Refused `identity.*` or `managed.frozen`.
        """
        identity.authorise(context)
        managed.expect_countersignature(context)

    def rank(self, operation: Operation) -> int:
        """Return an operation's execution rank within a block. Lower ranks run first."""
        return self._ranks.get(operation.name, _ORDINARY)

    def weight(self, operation: Operation) -> int:
        """Return an operation's static weight, excluding what its handler charges at run time."""
        spec = self.operations.get(operation.name)
        fixed_weight, unit_weight = weights.UNKNOWN if spec is None else spec.weight
        return fixed_weight + unit_weight * (len(operation.body) // NAME_BYTES)

    def meter(self, state: Overlay, time_ms: int) -> quotas.Meter:
        """Return a meter for the state growth of one block's transactions."""
        has_guest_reserves = self._may_have_guest_reserves and switches.has_sharing_rules(state, time_ms)
        return managed.CountersignatureMeter(state, time_ms, self._quotas, has_guest_reserves)

    def run(self, operation: Operation, context: OperationContext) -> bytes:
        """Execute one operation and return its encoded result, which is empty if it has none.

        Raises:
            Refused: `transaction.unknown_operation`, `codec.*`, `identity.*`, `contract.fault`, or the contract's own
                errors.
        """
        spec = self.operations.get(operation.name)
        if spec is None:
            raise Refused("transaction.unknown_operation", operation.name)
        if spec.founding != (context.height == 0):
            raise Refused("contract.founding_only", operation.name)
        body = codec.decode(operation.body, spec.body, OPERATION_BODY_BYTES_MAX)
        online_keys.require_use(operation.name, context)
        death.require_permitted_after_death(operation.name, context)
        try:
            if operation.name in self._two_person_operations:
                operators.enforce(operation, body, self.operations, context)
            if operation.name in self._limited_by_protection:
                managed.check_operation(operation.name, body, context)
            result = spec.handler(body, context)
            encoded_result = b"" if result is None and spec.result is None else _encode_result(spec, result)
        except FAULTS as error:
            location = _describe_location(error, spec.handler.__module__)
            raise Refused(
                "contract.fault", f"{operation.name}: {type(error).__name__} {location}: {error}"
            ) from None
        return encoded_result

    def next_validators(self, state: StateReader, current: ValidatorSet) -> ValidatorSet:
        """Return the validator set that governance decided for the height after next."""
        return governance.next_validators(state, current)


class _RegistryBeforeSharing(Registry):
    """The registry of protocol versions 8 and 9, which never applies the rules that `has_sharing_rules` selects."""

    _may_have_guest_reserves = False

    def run(self, operation: Operation, context: OperationContext) -> bytes:
        """Execute one operation like `Registry.run`, even if the block's time is after the activation of version 10."""
        state = context.state
        if not state.recall(switches.has_sharing_rules, context.time_ms):
            return super().run(operation, context)
        state.put(switches.SHARING_DEFERRED, b"1")
        try:
            return super().run(operation, context)
        finally:
            state.delete(switches.SHARING_DEFERRED)


class _RegistryBeforeCare(Registry):
    """The registry of a protocol version before 8, which never applies the rules that `has_care_rules` selects."""

    _may_have_guest_reserves = False

    def run(self, operation: Operation, context: OperationContext) -> bytes:
        """Execute one operation like `Registry.run`, even if the block's time is after the activation of version 8."""
        state = context.state
        if not state.recall(switches.has_care_rules, context.time_ms):
            return super().run(operation, context)
        state.put(switches.CARE_DEFERRED, b"1")
        try:
            return super().run(operation, context)
        finally:
            state.delete(switches.CARE_DEFERRED)


class _RegistryBeforePowers(_RegistryBeforeCare):
    """The registry of a protocol version before 7, which never applies the rules that `has_strict_powers` selects."""

    def run(self, operation: Operation, context: OperationContext) -> bytes:
        """Execute one operation like `Registry.run`, even if the block's time is after the activation of version 7."""
        state = context.state
        if not state.recall(switches.has_strict_powers, context.time_ms):
            return super().run(operation, context)
        state.put(switches.POWERS_DEFERRED, b"1")
        try:
            return super().run(operation, context)
        finally:
            state.delete(switches.POWERS_DEFERRED)


class Rulebook:
    """All contract versions that this program supports. Implements `ledger.execution.Rules`."""

    def __init__(
        self, applications: Sequence[Contract] = (), shared: Mapping[int, Sequence[Contract]] = SHARED
    ) -> None:
        """Index the versions. Raises ValueError if an application declares a name without its own prefix."""
        for application in applications:
            _require_own_names(application)
        self._shared = shared
        self._applications = {
            (application.name, application.version): application for application in applications
        }
        self._registry_cache: dict[tuple[tuple[rules.Rules, ...], bool, bool], Registry] = {}

    def versions(self) -> dict[str, list[int]]:
        """Return the supported versions of the shared contracts and of each application, by name."""
        versions_by_name = {rules.SHARED: sorted(self._shared)}
        for name, version in sorted(self._applications):
            versions_by_name.setdefault(name, []).append(version)
        return versions_by_name

    def has(self, name: str, version: int) -> bool:
        """Return whether this program supports a contract version. Version 0 (inactive) is always supported."""
        return not version or (
            version in self._shared if name == rules.SHARED else (name, version) in self._applications
        )

    def at(self, state: StateReader, time_ms: int) -> Registry:
        """Return the registry of the contracts in force for this state and block time."""
        had_powers = rules.last_with_powers(state, time_ms) is not None
        has_sharing_rule = had_powers and state.get(choices.RULE.key()) is not None
        cache_key = rules.in_force(state, time_ms), had_powers, has_sharing_rule
        registry = self._registry_cache.get(cache_key)
        if registry is None:
            registry = self._registry_cache[cache_key] = self._build_registry(*cache_key)
        return registry

    def _build_registry(
        self, active_versions: tuple[rules.Rules, ...], had_powers: bool, has_sharing_rule: bool
    ) -> Registry:
        unsupported_versions = [
            f"{contract.name}, version {contract.version}"
            for contract in active_versions
            if not self.has(contract.name, contract.version)
        ]
        if unsupported_versions:
            raise Refused("rules.missing", "; ".join(unsupported_versions))
        contracts: list[Contract] = []
        for contract in active_versions:
            if contract.name == rules.SHARED:
                contracts = [*self._shared[contract.version], *contracts]
            else:
                contracts.append(self._applications[contract.name, contract.version])
        protocol_version = max(
            (contract.version for contract in active_versions if contract.name == rules.SHARED), default=0
        )
        if protocol_version >= rules.SHARING_VERSION_MIN:
            return Registry(contracts)
        if has_sharing_rule:
            # The default and the choices outlast a return from version 10, so patients must still be able to choose.
            contracts.append(sharing.CONTRACT)
        if protocol_version >= rules.CARE_VERSION_MIN:
            return _RegistryBeforeSharing(contracts)
        if protocol_version >= rules.POWERS_VERSION_MIN:
            return _RegistryBeforeCare(contracts)
        return _RegistryBeforePowers([*contracts, *(_KEPT_AFTER_RETURN if had_powers else ())])


def _describe_location(error: Exception, module: str) -> str:
    """Describe where in the contract's module an exception arose. Error details are not part of consensus."""
    line_number, frame = 0, error.__traceback__
    while frame is not None:
        if frame.tb_frame.f_globals["__name__"] == module:
            line_number = frame.tb_lineno
        frame = frame.tb_next
    return f"in {module}, line {line_number}"


def default_registry() -> Registry:
    """Return a registry of the newest shared contracts, without applications."""
    return Registry()


def operation(name: str, body: codec.Wire) -> Operation:
    """Validate and encode an operation for signing. Raises Refused `transaction.unknown_operation` or `codec.*`, as
    nodes would.

    For an application's operation, only nodes can check that the body matches the name, because they know the
    active version.
    """
    spec = _SHARED.operations.get(name)
    if spec is None and name.partition(".")[0] in _SHARED_GROUPS:
        raise Refused("transaction.unknown_operation", name)
    body_type = type(body) if spec is None else spec.body
    if not isinstance(body, body_type):
        raise Refused("codec.malformed", f"{name} takes {body_type.__name__}, not {type(body).__name__}")
    encoded_body = codec.encode(body)
    codec.decode(encoded_body, body_type, OPERATION_BODY_BYTES_MAX)
    return Operation(name, encoded_body)


def _encode_result(spec: OperationSpec, result: codec.Wire | None) -> bytes:
    if result is None or spec.result is None or not isinstance(result, spec.result):
        raise TypeError(f"the handler of {spec.name} did not return its declared result type")
    encoded_result = codec.encode(result)
    if len(encoded_result) > RESULT_BYTES_MAX:
        raise ValueError(f"the result of {spec.name} is too large: {len(encoded_result)} bytes")
    return encoded_result


def _require_own_names(application: Contract) -> None:
    prefix = application.name + "."
    declared_names = [operation_spec.name for operation_spec in application.operations] + [
        event_kind.name for event_kind in application.events
    ]
    foreign_names = [
        name
        for name in (*declared_names, *(refusal.code for refusal in application.refusals))
        if not name.startswith(prefix)
    ]
    if foreign_names:
        raise ValueError(
            f"{application.name} claims {foreign_names[0]!r}, but its names must begin with {prefix!r}"
        )


def _index_unique(pairs: Any) -> Mapping[Any, Any]:
    declarations_by_name: dict[Any, Any] = {}
    for name, declaration in pairs:
        if name in declarations_by_name:
            raise ValueError(f"two contracts claim {name!r}")
        declarations_by_name[name] = declaration
    return declarations_by_name


_ORDINARY: Final = int(Rank.ORDINARY)
_SHARED: Final = default_registry()
_SHARED_GROUPS: Final = frozenset(name.partition(".")[0] for name in _SHARED.operations)
