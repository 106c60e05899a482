"""A map in the database from short-lived secrets to values. Secrets are stored as keyed hashes."""

from __future__ import annotations

from collections.abc import Callable

from consilium.database import Database
from consilium.gateway.shared.state import rows
from consilium.gateway.shared.state.schema import SCHEMA, SECRETS
from consilium.ledger.errors import Refused


class ExpiringMap[T]:
    """A map of up to `entries_max` expiring values of one type. All methods block.

    Args:
        kind: The plural name of the entries, which separates the maps and appears in error messages.
        full_code: The error code for a full map.
    """

    def __init__(
        self,
        database: Database,
        kind: str,
        value_type: type[T],
        entries_max: int,
        clock_ms: Callable[[], int],
        full_code: str = "smart.busy",
    ) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._kind = kind
        self._value_type = value_type
        self._entries_max = entries_max
        self._clock_ms = clock_ms
        self._full_code = full_code

    def add(self, secret: str, value: T, until_ms: int, patient: bytes | None = None) -> None:
        """Store a value until `until_ms`, encrypted with the key of `patient` if given. Raises Refused if the map is
        full.
        """
        patient_ref = None if patient is None else self._database.patient_ref(patient)
        with self._database.write() as transaction:
            unexpired_conditions = (SECRETS.c.kind == self._kind, SECRETS.c.until_ms > self._clock_ms())
            if rows.count(transaction, SECRETS, *unexpired_conditions) >= self._entries_max:
                raise Refused(self._full_code, f"at most {self._entries_max} {self._kind} can exist at once")
            row = {
                "digest": self._digest(secret),
                "kind": self._kind,
                "patient": patient_ref,
                "value": transaction.pack(patient_ref, value),
                "until_ms": until_ms,
            }
            transaction.upsert(SECRETS, row)

    def find(self, secret: str) -> T | None:
        """Return the value for a secret, or None if it is unknown or has expired."""
        with self._database.read() as transaction:
            is_current = SECRETS.c.until_ms > self._clock_ms()
            row = rows.first(transaction, SECRETS, SECRETS.c.digest == self._digest(secret), is_current)
            return None if row is None else transaction.unpack(row.value, self._value_type)

    def replace(self, secret: str, value: T) -> None:
        """Change an existing entry's value. Its patient and expiry stay the same."""
        is_entry = SECRETS.c.digest == self._digest(secret)
        with self._database.write() as transaction:
            if (row := rows.first(transaction, SECRETS, is_entry)) is not None:
                packed_value = transaction.pack(row.patient, value)
                transaction.execute(SECRETS.update().where(is_entry).values(value=packed_value))

    def take(self, secret: str) -> T | None:
        """Remove an entry and return its value. If several gateways try this at once, only one gets the value."""
        if (value := self.find(secret)) is None:
            return None
        with self._database.write() as transaction:
            delete_result = transaction.execute(
                SECRETS.delete().where(SECRETS.c.digest == self._digest(secret))
            )
            return value if delete_result.rowcount else None

    def _digest(self, secret: str) -> bytes:
        return self._database.lookup("gateway.secret", self._kind, rows.utf8(secret))
