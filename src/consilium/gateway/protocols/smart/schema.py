"""The tables of the authorisation server. Values are encrypted, and lookup columns hold keyed hashes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column, suspensions

if TYPE_CHECKING:
    from alembic.operations import Operations

CLIENT_ACCESS: Final = "clients"
"""The name under which a restore suspends all client applications."""

SCHEMA: Final = StoreSchema("logins", legacy="consilium.gateway.protocols.smart.legacy")
CLIENTS: Final = SCHEMA.table(
    "clients",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("A client is a program.", until="the operator removes the client"),
)
ORIGINS: Final = SCHEMA.table(
    "origins",
    sa.Column("origin", sa.LargeBinary, primary_key=True),
    sa.Column("client", sa.LargeBinary, primary_key=True, index=True),
    unowned=Unowned("An origin belongs to a client.", until="the operator removes the client"),
)
STAFF: Final = SCHEMA.table(
    "staff",
    sa.Column("subject", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row describes a member of staff.", until="the operator removes the login"),
)
ACCOUNTS: Final = SCHEMA.table(
    "accounts",
    sa.Column("subject", sa.LargeBinary, primary_key=True),
    sa.Column("account", sa.LargeBinary, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row describes a member of staff.", until="the operator removes the login"),
)
"""The account at the identity provider that each staff login is bound to. `value` is the login's name."""
SIGNING_KEYS: Final = SCHEMA.table(
    "signing_keys",
    sa.Column("purpose", sa.Text, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("The keys belong to the institution.", until="the database is deleted"),
)
SESSION_KEYS: Final = SCHEMA.table(
    "session_keys",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("practitioner", sa.LargeBinary, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    short_lived="A restore must not revive a login that has been revoked.",
    unowned=Unowned("The key belongs to a member of staff.", until="the session expires"),
)
BROWSER_KEYS: Final = SCHEMA.table(
    "browser_keys",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("position", sa.BigInteger, nullable=False),
    sa.Column("practitioner", sa.LargeBinary, nullable=False, index=True),
    sa.Column("grant_id", sa.LargeBinary, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    unowned=Unowned("The key belongs to a member of staff.", until="the key is revoked or expires"),
)
"""The browsers' public keys. They are backed up, so that a gateway revokes them after a restore."""
GRANTS: Final = SCHEMA.table(
    "grants",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    patient_column(nullable=True),
    *(
        sa.Column(name, sa.LargeBinary, nullable=False, index=True)
        for name in ("client", "practitioner", "subject", "login", "browser")
    ),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("position", sa.BigInteger, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    short_lived="A restore must not revive a login that has been revoked.",
    unowned=Unowned(
        "A login can belong to a member of staff or a program.", until="it expires or is revoked"
    ),
)
"""A grant's `until_ms` column is the expiry of its last token, which is never after the end of the grant."""
TOKENS: Final = SCHEMA.table(
    "tokens",
    sa.Column("digest", sa.LargeBinary, primary_key=True),
    sa.Column("grant_id", sa.LargeBinary, nullable=False, index=True),
    patient_column(nullable=True),
    sa.Column("kind", sa.Text, nullable=False),
    sa.Column("scope", sa.LargeBinary, nullable=False),
    sa.Column("since_ms", sa.BigInteger, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("used", sa.Boolean, nullable=False),
    short_lived="A restore must not revive a login that has been revoked.",
    unowned=Unowned(
        "A login can belong to a member of staff or a program.", until="it expires or is revoked"
    ),
)
LOGIN_CHECKS: Final = SCHEMA.table(
    "login_checks",
    sa.Column("grant_id", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("due_ms", sa.BigInteger, nullable=False, index=True),
    short_lived="A restore must not revive a login that has been revoked.",
    unowned=Unowned("The token belongs to a member of staff.", until="the login expires or is revoked"),
)
"""The identity provider's refresh token for each grant that the gateway keeps checking, and the next check's time."""
ASSERTIONS: Final = SCHEMA.table(
    "assertions",
    sa.Column("digest", sa.LargeBinary, primary_key=True),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    short_lived="An assertion is valid for minutes.",
    unowned=Unowned("A row holds a digest of a client's assertion.", until="the assertion expires"),
)


@SCHEMA.migration
def _add_accounts(operations: Operations, transaction: DatabaseTransaction) -> None:
    ACCOUNTS.create(transaction.connection)


@SCHEMA.migration
def _add_login_checks(operations: Operations, transaction: DatabaseTransaction) -> None:
    LOGIN_CHECKS.create(transaction.connection)


@SCHEMA.after_restore
def _suspend_clients(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    """Suspend all clients if the restore cannot know which clients and staff were removed after the backup."""
    if has_journal or not any(
        transaction.execute(table.select().limit(1)).first() for table in (CLIENTS, STAFF)
    ):
        return []
    suspensions.suspend(transaction, CLIENT_ACCESS)
    return [
        "The gateway's clients are suspended, because the backup may contain clients and staff that were removed "
        "later. Review `consilium gateway clients list` and `consilium gateway staff list`, remove those that must "
        "not have access, and run `consilium database confirm NODE clients`."
    ]
