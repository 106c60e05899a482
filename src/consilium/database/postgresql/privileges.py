"""Find the privileges that the database's user lacks. PostgreSQL would report some of them as a missing table."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

_HIDDEN_SCHEMA: Final = sa.text("""
SELECT nspname FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE relname = :table AND NOT has_schema_privilege(relnamespace, 'USAGE')
""")
_MISSING_PRIVILEGE: Final = sa.text("""
SELECT privilege, relname FROM pg_class
CROSS JOIN unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS privilege
WHERE relkind = 'r' AND pg_table_is_visible(pg_class.oid) AND NOT has_table_privilege(pg_class.oid, privilege)
AND relname = ANY(:tables)
ORDER BY relname LIMIT 1
""")


def hidden_table(connection: sa.Connection, table: str) -> str:
    """Return the missing privilege that hides a table from the user, or an empty string."""
    schema = connection.execute(_HIDDEN_SCHEMA, {"table": table}).scalar()
    return f"the user lacks the privilege USAGE on the schema {schema}" if schema else ""


def missing_privilege(connection: sa.Connection, tables: list[str]) -> str:
    """Return a privilege that the user lacks on one of those tables that exist, or an empty string."""
    row = connection.execute(_MISSING_PRIVILEGE, {"tables": tables}).first()
    return f"the user lacks the privilege {row.privilege} on the table {row.relname}" if row else ""
