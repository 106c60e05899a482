"""The building blocks of a contract: operations, state slots and events.

A contract is a module that declares a `CONTRACT`. An operation has a name, a bounded body, a rank and a handler. A
slot is a family of state entries with one key layout and one type. An event kind has a data type. Nothing else
reaches the chain, so the allow-list of on-chain fields is checked against these declarations.

A handler reads and writes one key at a time, and rejects an operation by raising `Refused`. It may rely only on its
body's bounds and the sender's key, which are checked beforehand.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Any, Final

from consilium.contracts.kernel import keys
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.contracts.kernel.signaling_kinds import RoomKind
from consilium.contracts.kernel.weights import ORDINARY
from consilium.ledger import codec
from consilium.ledger.errors import InvariantBroken, Refusal as Refusal, Refused, declared as declared
from consilium.ledger.execution import EVENT_BYTES_MAX, EVENT_SUBJECTS_MAX, OperationContext
from consilium.ledger.released_enum import ReleasedEnumType
from consilium.ledger.state import Overlay, StateReader
from consilium.ledger.weight import Weight

DECODE_CACHE_MAX: Final = 2_048


class Rank(IntEnum, metaclass=ReleasedEnumType):
    """An operation's execution order within a block. Revocations run before operations that use permissions."""

    TAKES_RIGHTS = 0
    ORDINARY = 1
    USES_RIGHTS = 2


class Quota(IntEnum, metaclass=ReleasedEnumType):
    """How an operation is treated once its sender reaches the state growth quota (`network.quotas`)."""

    ORDINARY = 0
    """The operation is rejected once the sender reaches its quota, or twice its quota if it is a patient."""
    CARE = 1
    """The operation is rejected once the sender reaches twice its quota."""
    READING = 2
    """The operation is rejected once the sender reaches twice its quota, or its quota if it is a patient."""
    NEVER_REFUSED = 3
    """The operation is never rejected because of a quota.

    This is for revocations, governance and emergencies, which write little and cannot be repeated indefinitely.
    """


@dataclass(frozen=True, slots=True)
class OperationSpec:
    """The declaration of an operation. `handler(body, context)` returns a value of type `result`, or None if there is
    none.

    `founding` operations are accepted only in the genesis document. `weight` bounds the cost (`kernel.weights`), in
    addition to what the handler charges. `from_home` means that the body has a relayed signature (`act`) and that
    nodes may relay it on request; it does not affect consensus. `is_vote` marks an application's operation as the
    sender's vote, which needs two operators if the sender has declared them.
    """

    name: str
    body: type[codec.Wire]
    handler: Callable[[Any, OperationContext], codec.Wire | None]
    result: type[codec.Wire] | None = None
    rank: Rank = Rank.ORDINARY
    founding: bool = False
    weight: Weight = ORDINARY
    quota: Quota = Quota.ORDINARY
    from_home: bool = False
    is_vote: bool = False

    def __post_init__(self) -> None:
        if self.from_home and "act" not in self.body.__struct_fields__:
            raise ValueError(f"{self.name} is marked `from_home`, but its body has no `act`")


@dataclass(frozen=True, slots=True)
class EventKind:
    """The declaration of an event: its name and the type of its data."""

    name: str
    data: type[codec.Wire]

    def emit(self, context: OperationContext, subjects: Sequence[bytes], data: codec.Wire) -> None:
        """Emit the event. Raises TypeError for data of the wrong type, and ValueError if a size limit is exceeded."""
        if not isinstance(data, self.data):
            raise TypeError(f"the data of {self.name} must be {self.data.__name__}")
        raw = codec.encode(data)
        if len(raw) > EVENT_BYTES_MAX or not 0 < len(subjects) <= EVENT_SUBJECTS_MAX:
            raise ValueError(f"{self.name} exceeds the limits of an event")
        context.emit(self.name, subjects, raw)


@dataclass(frozen=True, slots=True)
class Slot[W: codec.Wire]:
    """A family of state entries whose values have the type `kind`.

    Each key is `prefix` followed by fixed-width parts. `parts` gives their widths in bytes.
    """

    prefix: bytes
    parts: tuple[int, ...]
    kind: type[W]
    bytes_max: int
    memory: dict[bytes, W] = field(default_factory=dict, init=False, repr=False, compare=False)
    """A cache of decoded values keyed by their bytes, so that frequently read entries are decoded once."""
    width: int = field(init=False, repr=False, compare=False)
    """The width of the key's only part, or -1 if the key does not have exactly one part.

    It enables a fast path, because most of a transaction's keys have one part.
    """

    def __post_init__(self) -> None:
        object.__setattr__(self, "width", self.parts[0] if len(self.parts) == 1 else -1)

    def key(self, *parts: bytes) -> bytes:
        """Return the state key for these parts. Raises ValueError if a part has the wrong width."""
        if len(parts) == 2:
            first_part, second_part = parts
            if (len(first_part), len(second_part)) == self.parts:
                return self.prefix + first_part + second_part
        if (*map(len, parts),) != self.parts:
            raise ValueError(f"a key of {self.kind.__name__} has parts of {self.parts} bytes")
        return b"".join((self.prefix, *parts))

    def decode(self, raw: bytes) -> W:
        """Decode a stored value. Raises Refused `codec.*`."""
        return codec.decode(raw, self.kind, self.bytes_max)

    def get(self, state: StateReader, *parts: bytes) -> W | None:
        """Return the stored value, or None. Raises InvariantBroken if the stored bytes do not decode."""
        if len(parts) == 1 and len(parts[0]) == self.width:
            raw = state.get(self.prefix + parts[0])
        else:
            raw = state.get(self.key(*parts))
        if raw is None:
            return None
        value = self.memory.get(raw)
        if value is None:
            try:
                value = self.decode(raw)
            except Refused:
                raise InvariantBroken(
                    f"state holds an invalid {self.kind.__name__} under {self.prefix!r}"
                ) from None
            if len(self.memory) >= DECODE_CACHE_MAX:
                self.memory.clear()
            self.memory[raw] = value
        return value

    def put(self, state: Overlay, value: W, *parts: bytes) -> None:
        """Write a value. Raises ValueError if it exceeds its bounds."""
        raw = self.encode(value)
        has_single_part = len(parts) == 1 and len(parts[0]) == self.width
        state.put(self.prefix + parts[0] if has_single_part else self.key(*parts), raw)

    def encode(self, value: W) -> bytes:
        """Encode a value for the state. Raises ValueError if it exceeds its bounds.

        Constructing a Struct does not check bounds, so this decodes the value once. An invalid value would
        otherwise halt every node that reads it; here it fails only the writing transaction.
        """
        raw = codec.encode(value)
        if len(raw) > self.bytes_max or not codec.fits(raw, self.kind):
            raise ValueError(f"a {self.kind.__name__} exceeds its bounds")
        return raw


def application_slot[W: codec.Wire](
    application: str, what: str, parts: tuple[int, ...], kind: type[W], bytes_max: int
) -> Slot[W]:
    """Create an application's slot, with a prefix derived from the application's name and `what`."""
    return Slot(keys.prefix_of(application, what), parts, kind, bytes_max)


@dataclass(frozen=True, slots=True)
class Contract:
    """The declaration of a contract: all its operations, state slots and events.

    Applications also declare a `version`, by which networks activate them, and their own errors in `refusals`.
    `letters` and `rooms` declare off-chain private data and signaling channels, which do not affect consensus.
    `requires` pins the libraries whose results decide transactions, as `name==version`. A node that lacks one of them
    does not support this version of the contract. A version with `is_opt_in` gives up a guarantee of the earlier
    ones, so a network runs it only after a vote that names its number.
    """

    name: str
    operations: tuple[OperationSpec, ...]
    slots: tuple[Slot[Any], ...] = ()
    events: tuple[EventKind, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    version: int = 1
    letters: tuple[LetterKind, ...] = ()
    rooms: tuple[RoomKind, ...] = ()
    requires: tuple[str, ...] = ()
    is_opt_in: bool = False

    def __post_init__(self) -> None:
        declared(*self.refusals)
        off_chain_slots = [declaration.slot for declaration in self.letters] + [
            declaration.slot for declaration in self.rooms
        ]
        if any(slot not in self.slots for slot in off_chain_slots):
            raise ValueError(
                f"{self.name} declares private data or signaling channels for slots that are not its own"
            )


def amended(contract: Contract, handlers: Mapping[str, Callable[[Any, OperationContext], Any]]) -> Contract:
    """Return a copy of a contract with the handlers of these operations replaced."""
    operations = [
        replace(operation, handler=handlers[operation.name]) if operation.name in handlers else operation
        for operation in contract.operations
    ]
    return replace(contract, operations=tuple(operations))


ID_BYTES: Final = 16
KEY_BYTES: Final = 32
