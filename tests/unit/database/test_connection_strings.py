"""Every libpq connection string is accepted, its parameters win over the defaults, and its password is never shown."""

import pytest

from consilium.database.backends import PostgresqlBackend
from consilium.database.postgresql import address
from consilium.ledger.errors import Refused
from tests.support.tables import for_each

NAMES = {
    "postgresql://me@db.example:5433/ward?sslmode=require": "postgresql://me@db.example:5433/ward",
    "postgres://me:secret@a:1,b:2/ward": "postgresql://me@a:1,b:2/ward",
    "postgresql://me@[::1]:1,[::2]:2/ward?password=secret": "postgresql://me@[::1]:1,[::2]:2/ward",
    "host=a,b port=1 user=me password='a secret' dbname=ward": "postgresql://me@a:1,b:1/ward",
    "postgresql://%2Frun%2Fpostgresql/ward": "postgresql://%2Frun%2Fpostgresql/ward",
    "postgresql:///ward?host=/run/postgresql": "postgresql://%2Frun%2Fpostgresql/ward",
    "postgresql://m%40e:secret%40@db/a%20ward": "postgresql://m%40e@db/a%20ward",
    "postgresql://me:secret/100%@db/ward": "postgresql://me@db/ward",
    "postgresql://me:/secret@db/ward": "postgresql://me@db/ward",
    "postgresql://me@azure:secret@db/ward": "postgresql://me%40azure@db/ward",
    "postgresql://me@/ward?host=a:1&host=b:2": "postgresql://me@a:1,b:2/ward",
    "postgresql://db:1/ward@home": "postgresql://db:1/ward%40home",
    "service=ward sslpassword=secret": "postgresql://?service=ward",
    "postgresql://": "postgresql://",
}


@for_each("connection_string", list(NAMES))
def test_a_database_is_named_without_its_password(connection_string):
    backend = PostgresqlBackend(connection_string)
    backend.close()
    assert backend.name == NAMES[connection_string]


@for_each(
    "connection_string",
    [
        "mysql://me:secret@db/x",
        "password=a secret",
        "postgresql://me:a@secret@db/x",
        "password=a secret=b",
        "secret",
    ],
)
def test_an_invalid_string_is_not_quoted(connection_string):
    with pytest.raises(Refused, match=r"config\.invalid_value") as raised:
        PostgresqlBackend(connection_string)
    assert "secret" not in str(raised.value)


@for_each("options", ["-c%20search_path%3Dward", "-c%20search_path=ward", "-c+search_path%3Dward"])
def test_options_keep_the_meaning_that_they_had_in_earlier_releases(options):
    assert address.parse(f"postgresql://db/ward?options={options}")["options"] == "-c search_path=ward"


def test_the_string_its_service_and_the_environment_win_over_the_defaults(tmp_path, monkeypatch):
    (services := tmp_path / "services").write_text("[ward]\nhost=a,b\nkeepalives_idle=7\nconnect_timeout=8\n")
    monkeypatch.setenv("PGSERVICEFILE", str(services))
    monkeypatch.setenv("PGTARGETSESSIONATTRS", "primary")
    parameters = address.with_defaults(
        address.parse("service=ward connect_timeout=9 client_encoding=SQL_ASCII")
    )
    expected = {
        "client_encoding": "utf8",
        "host": "a,b",
        "keepalives_idle": "7",
        "connect_timeout": "9",
        "target_session_attrs": "primary",
    }
    assert parameters.items() >= (address.DEFAULTS | expected).items()
    assert "sslmode" not in parameters
