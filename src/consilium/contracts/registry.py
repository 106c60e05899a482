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
    mandates,
    readings,
    relatives,
    summaries,
    treatment,
)
from consilium.contracts.custody import members_attest, patient_authors, resharing
from consilium.contracts.erasure import (
    erasure,
    retention,
    retention_rules,
)
from consilium.contracts.kernel import (
    facts,
    settings,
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
    quotas,
    renewal,
    replication,
    research,
    rules,
)
from consilium.contracts.people import (
    carried,
    credentials,
    guests,
    identity,
    licences,
    preferences,
    representation,
    sessions,
    teams,
)
from consilium.contracts.records import (
    records,
    takeover,
)
from consilium.contracts.writing import amended, contributions, corrections, writing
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
    one.name: one
    for one in (
        amended.RECORDS,
        amended.TREATMENT,
        amended.EMERGENCY,
        consent.CONTRACT,
        representation.CONTRACT,
    )
}
"""The contracts that differ from version 2 in one handler each."""
_THIRD: Final = (
    *(_AMENDED.get(one.name, one) for one in _SECOND),
    documents.CONTRACT,
    writing.CONTRACT,
    readings.CONTRACT,
)
_LATEST: Final = {
    one.name: one
    for one in (preferences.CONTRACT, corrections.ERASURE, adoption.CONTRACT, admission.CONTRACT)
}
_FOURTH: Final = (*(_LATEST.get(one.name, one) for one in _THIRD), corrections.CONTRACT, guests.CONTRACT)
_CHANGED_IN_FIFTH: Final[tuple[Contract, ...]] = (
    licences.CREDENTIALS,  # a practitioner's access ends with their last licence
    members_attest.ERASURE,  # every member attests the erasure of a whole patient
    retention_rules.CONTRACT,  # standing rules that retain an application's data
)
"""The contracts that replace version 4's contracts of the same name."""
_NEW_IN_FIFTH: Final[tuple[Contract, ...]] = (
    renewal.CONTRACT,  # key replacement after a theft or a departure
    research.CONTRACT,  # the vote on the rules for research
    replication.CONTRACT,  # the vote on the replication factor
    allowances.CONTRACT,  # the vote on an allowance for an initial load
    resharing.CONTRACT,  # re-sharing of compartment keys, and leaving
)
_FIFTH: Final = tuple({one.name: one for one in (*_FOURTH, *_CHANGED_IN_FIFTH, *_NEW_IN_FIFTH)}.values())
_CHANGED_IN_SIXTH: Final[tuple[Contract, ...]] = (
    relatives.CONSENT,  # consents that name a relative, the share link of a guardian or a foreign party
    patient_authors.ERASURE,  # a patient who supplied records is not one of their holders
)
"""The contracts that replace version 5's contracts of the same name."""
_NEW_IN_SIXTH: Final[tuple[Contract, ...]] = (
    death.CONTRACT,  # deaths and executors
    contributions.CONTRACT,  # patient-supplied records
)
_SIXTH: Final = tuple({one.name: one for one in (*_FIFTH, *_CHANGED_IN_SIXTH, *_NEW_IN_SIXTH)}.values())

SHARED: Final[Mapping[int, tuple[Contract, ...]]] = {
    1: _FIRST,
    2: _SECOND,
    3: _THIRD,
    4: _FOURTH,
    5: _FIFTH,
    6: _SIXTH,
}
"""The shared contracts by protocol version. Old versions must remain, so that old blocks can be replayed."""
CONTRACTS: Final = SHARED[max(SHARED)]

# A bug in a contract must reject the transaction identically on every node, instead of halting all nodes on the
# same block. These exceptions depend only on the input and state. RecursionError and MemoryError depend on the
# machine, so they propagate and stop only the affected node.
FAULTS: Final = (ArithmeticError, AttributeError, LookupError, TypeError, ValueError)


class Registry:
    """Implements `ledger.execution.Contracts` for the contracts that it is given."""

    def __init__(self, contracts: Sequence[Contract] = CONTRACTS) -> None:
        """Index the contracts. Raises ValueError if two claim the same operation, event kind or state prefix."""
        self.contracts: tuple[Contract, ...] = tuple(contracts)
        self.operations: Mapping[str, OperationSpec] = _unique(
            (spec.name, spec) for contract in contracts for spec in contract.operations
        )
        self.events: Mapping[str, EventKind] = _unique(
            (kind.name, kind) for contract in contracts for kind in contract.events
        )
        self.slots: Mapping[bytes, Slot[Any]] = _unique(
            (slot.prefix, slot) for contract in contracts for slot in contract.slots
        )
        self._ranks = {name: int(spec.rank) for name, spec in self.operations.items()}
        self._quotas = {name: spec.quota for name, spec in self.operations.items()}

    def slot_of(self, key: bytes) -> Slot[Any] | None:
        """Return the slot that owns a state key, or None."""
        return self.slots.get(key[: APPLICATION_PREFIX_BYTES if key[:1] == APPLICATION else 1])

    def authorise(self, context: OperationContext) -> None:
        """Check that the context's key is authorised to sign for its sender. Raises Refused `identity.*`."""
        identity.authorise(context)

    def rank(self, operation: Operation) -> int:
        """Return an operation's execution rank within a block. Lower ranks run first."""
        return self._ranks.get(operation.name, _ORDINARY)

    def weight(self, operation: Operation) -> int:
        """Return an operation's static weight, excluding what its handler charges at run time."""
        spec = self.operations.get(operation.name)
        fixed, each = weights.UNKNOWN if spec is None else spec.weight
        return fixed + each * (len(operation.body) // NAME_BYTES)

    def meter(self, state: Overlay, time_ms: int) -> quotas.Meter:
        """Return a meter for the state growth of one block's transactions."""
        return quotas.Meter(state, time_ms, self._quotas)

    def run(self, operation: Operation, context: OperationContext) -> bytes:
        """Execute one operation and return its encoded result, which is empty if it has none.

        Raises:
            Refused: `transaction.unknown_operation`, `codec.*`, `contract.fault`, or the contract's own errors.
        """
        spec = self.operations.get(operation.name)
        if spec is None:
            raise Refused("transaction.unknown_operation", operation.name)
        if spec.founding != (context.height == 0):
            raise Refused("contract.founding_only", operation.name)
        body = codec.decode(operation.body, spec.body, OPERATION_BODY_BYTES_MAX)
        try:
            result = spec.handler(body, context)
            raw = b"" if result is None and spec.result is None else _encoded(spec, result)
        except FAULTS as error:
            place = _place(error, spec.handler.__module__)
            raise Refused(
                "contract.fault", f"{operation.name}: {type(error).__name__} {place}: {error}"
            ) from None
        return raw

    def next_validators(self, state: StateReader, current: ValidatorSet) -> ValidatorSet:
        """Return the validator set that governance decided for the height after next."""
        return governance.next_validators(state, current)


class Rulebook:
    """All contract versions that this program supports. Implements `ledger.execution.Rules`."""

    def __init__(
        self, applications: Sequence[Contract] = (), shared: Mapping[int, Sequence[Contract]] = SHARED
    ) -> None:
        """Index the versions. Raises ValueError if an application declares a name without its own prefix."""
        for one in applications:
            _require_own_names(one)
        self._shared = shared
        self._applications = {(one.name, one.version): one for one in applications}
        self._known: dict[tuple[rules.Rules, ...], Registry] = {}

    def versions(self) -> dict[str, list[int]]:
        """Return the supported versions of the shared contracts and of each application, by name."""
        found = {rules.SHARED: sorted(self._shared)}
        for name, version in sorted(self._applications):
            found.setdefault(name, []).append(version)
        return found

    def has(self, name: str, version: int) -> bool:
        """Return whether this program supports a contract version. Version 0 (inactive) is always supported."""
        return not version or (
            version in self._shared if name == rules.SHARED else (name, version) in self._applications
        )

    def at(self, state: StateReader, time_ms: int) -> Registry:
        """Return the registry of the contracts in force for this state and block time."""
        wanted = rules.in_force(state, time_ms)
        known = self._known.get(wanted)
        if known is None:
            known = self._known[wanted] = self._made(wanted)
        return known

    def _made(self, wanted: tuple[rules.Rules, ...]) -> Registry:
        missing = [
            f"{one.name}, version {one.version}" for one in wanted if not self.has(one.name, one.version)
        ]
        if missing:
            raise Refused("rules.missing", "; ".join(missing))
        chosen: list[Contract] = []
        for one in wanted:
            if one.name == rules.SHARED:
                chosen = [*self._shared[one.version], *chosen]
            else:
                chosen.append(self._applications[one.name, one.version])
        return Registry(chosen)


def _place(error: Exception, module: str) -> str:
    """Describe where in the contract's module an exception arose. Error details are not part of consensus."""
    line, frame = 0, error.__traceback__
    while frame is not None:
        if frame.tb_frame.f_globals["__name__"] == module:
            line = frame.tb_lineno
        frame = frame.tb_next
    return f"in {module}, line {line}"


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
    kind = type(body) if spec is None else spec.body
    if not isinstance(body, kind):
        raise Refused("codec.malformed", f"{name} takes {kind.__name__}, not {type(body).__name__}")
    raw = codec.encode(body)
    codec.decode(raw, kind, OPERATION_BODY_BYTES_MAX)
    return Operation(name, raw)


def _encoded(spec: OperationSpec, result: codec.Wire | None) -> bytes:
    if result is None or spec.result is None or not isinstance(result, spec.result):
        raise TypeError(f"the handler of {spec.name} did not return its declared result type")
    raw = codec.encode(result)
    if len(raw) > RESULT_BYTES_MAX:
        raise ValueError(f"the result of {spec.name} has {len(raw)} bytes")
    return raw


def _require_own_names(application: Contract) -> None:
    own = application.name + "."
    named = [one.name for one in application.operations] + [one.name for one in application.events]
    foreign = [
        one for one in (*named, *(one.code for one in application.refusals)) if not one.startswith(own)
    ]
    if foreign:
        raise ValueError(f"{application.name} claims {foreign[0]!r}: its names begin with {own!r}")


def _unique(pairs: Any) -> Mapping[Any, Any]:
    found: dict[Any, Any] = {}
    for name, value in pairs:
        if name in found:
            raise ValueError(f"two contracts claim {name!r}")
        found[name] = value
    return found


_ORDINARY: Final = int(Rank.ORDINARY)
_SHARED: Final = default_registry()
_SHARED_GROUPS: Final = frozenset(name.partition(".")[0] for name in _SHARED.operations)
