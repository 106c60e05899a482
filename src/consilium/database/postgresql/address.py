"""Read a libpq connection string, and add defaults for the parameters that the operator has not chosen.

Source: PostgreSQL's manual, "Connection Strings" and "The Connection Service File".
"""

from __future__ import annotations

import re
from contextlib import suppress
from itertools import zip_longest
from typing import Final
from urllib.parse import quote, unquote

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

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
_URL_PASSWORD: Final = re.compile(r"^(postgres(?:ql)?://[^:/@]*:)([^@]*)(?=@)")


def parse(connection_string: str) -> dict[str, str]:
    """Return the parameters of a URL or of `keyword=value` pairs. Raises Refused `config.invalid_value`."""
    # Earlier releases accepted `/` and `%` in a URL's password without percent-encoding.
    escaped = _URL_PASSWORD.sub(lambda match: match[1] + quote(unquote(match[2]), safe=""), connection_string)
    for candidate in (connection_string, escaped):
        with suppress(psycopg.Error, UnicodeError):  # The message may quote the password.
            parameters = {key: str(value) for key, value in conninfo_to_dict(candidate).items()}
            if "\0" not in candidate and _has_valid_servers(parameters):
                return parameters
    raise Refused(
        "config.invalid_value",
        "[database] url: expected a libpq connection string, such as postgresql://USER@HOST:PORT/DATABASE or "
        "`host=HOST dbname=DATABASE`; percent-encode special characters in a URL",
    )


def _has_valid_servers(parameters: dict[str, str]) -> bool:
    """Return False if libpq has taken a part of a password for a host or a port, which messages would then show."""
    hosts = parameters.get("host", "").split(",")
    return re.fullmatch(r"[\d,\s+]*", parameters.get("port", "")) is not None and not any(
        "@" in host and not host.startswith(("/", "@")) for host in hosts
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
    # Without an encoding, the driver returns bytes for the text of an SQL_ASCII database.
    return {**DEFAULTS, "client_encoding": "utf8", **inherited, **parameters}
