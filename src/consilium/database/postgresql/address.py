"""Read a libpq connection string, and add defaults for the parameters that the operator has not chosen.

Source: PostgreSQL's manual, "Connection Strings" and "The Connection Service File".
"""

from __future__ import annotations

import re
from contextlib import suppress
from itertools import zip_longest
from typing import Any, Final
from urllib.parse import quote

import psycopg
import sqlalchemy as sa
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from sqlalchemy.dialects.postgresql.psycopg import PGDialect_psycopg

from consilium.ledger.errors import Refused

DEFAULTS: Final = {
    "target_session_attrs": "read-write",
    "connect_timeout": "5",
    "keepalives_idle": "10",
    "keepalives_interval": "5",
    "keepalives_count": "3",
    "tcp_user_timeout": "25000",
    "fallback_application_name": "consilium",
}
SECRET_PARAMETERS: Final = frozenset(
    ("password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key")
)

_DRIVER_PARAMETERS: Final = ("host", "hostaddr", "port", "connect_timeout", "load_balance_hosts")
"""The parameters that the driver interprets itself. It does not look for them in a service file."""


def parse(connection_string: str) -> dict[str, str]:
    """Return the parameters of a URL or of `keyword=value` pairs. Raises Refused `config.invalid_value`."""
    for read in (conninfo_to_dict, _read_sqlalchemy_url):
        with suppress(psycopg.Error, sa.exc.ArgumentError, ValueError):  # The message may quote the password.
            parameters = {key: str(value) for key, value in read(connection_string).items()}
            if "\0" not in connection_string and not _is_misread(parameters):
                return parameters
    raise Refused(
        "config.invalid_value",
        "[database] url: expected a libpq connection string, such as postgresql://USER@HOST:PORT/DATABASE or "
        "`host=HOST dbname=DATABASE`; percent-encode special characters in a URL",
    )


def _read_sqlalchemy_url(connection_string: str) -> dict[str, Any]:
    """Read a URL as earlier releases did. For example, SQLAlchemy accepts `?options=-csearch_path=ward`."""
    url = sa.make_url(connection_string)
    if url.drivername not in ("postgresql", "postgres"):
        raise ValueError("the URL is not PostgreSQL's")
    _, options = PGDialect_psycopg().create_connect_args(url)  # type: ignore[no-untyped-call]
    return conninfo_to_dict(make_conninfo("", **options))


def _is_misread(parameters: dict[str, str]) -> bool:
    """Return whether a value has landed in the wrong parameter. Messages could then show a part of a password."""
    host_names = [host for host in parameters.get("host", "").split(",") if not host.startswith(("/", "@"))]
    return (
        re.fullmatch(r"[\d,\s+]*", parameters.get("port", "")) is None
        or any("@" in host or host.count(":") == 1 for host in host_names)
        or "/" in parameters.get("dbname", "").partition("@")[2]
        or parameters.get("options", "").startswith("-c+")
    )


def display_name(parameters: dict[str, str]) -> str:
    """Return a URL that identifies the database in messages. It contains no secret."""
    hosts = (parameters.get("host") or parameters.get("hostaddr", "")).split(",")
    ports = parameters.get("port", "").split(",")
    servers = ",".join(
        (f"[{host}]" if ":" in host else quote(host, safe="")) + (f":{port}" if port else "")
        for host, port in zip_longest(hosts, ports * len(hosts) if len(ports) == 1 else ports, fillvalue="")
    )
    user = f"{quote(parameters['user'], safe='')}@" if parameters.get("user") else ""
    database = f"/{quote(parameters['dbname'])}" if parameters.get("dbname") else ""
    service = f"?service={quote(parameters['service'])}" if parameters.get("service") else ""
    return f"postgresql://{user}{servers}{database}{service}"


def with_defaults(parameters: dict[str, str]) -> dict[str, str]:
    """Add DEFAULTS, except those that the string, its service or a `PG*` variable sets. This reads the service file."""
    # libpq resolves all three sources, and then rejects the invalid value before it opens a socket.
    attempt = pq.PGconn.connect_start(make_conninfo("", **parameters | {"sslmode": "invalid"}).encode())
    try:
        chosen = {
            option.keyword.decode(): option.val.decode(errors="replace")
            for option in attempt.info
            if option.val and option.val != option.compiled
        }
    finally:
        attempt.finish()
    inherited = {key: value for key, value in chosen.items() if key in DEFAULTS or key in _DRIVER_PARAMETERS}
    # With another encoding, the driver may return bytes for text, or fail to send a name.
    return {**DEFAULTS, **inherited, **parameters, "client_encoding": "utf8"}
