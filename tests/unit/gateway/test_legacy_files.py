"""The endpoint's files of release ef18015 move into the database whole, and leave no plaintext."""

import hashlib
import json
import sqlite3
from contextlib import closing

import msgspec
import pytest
from joserfc.jwk import RSAKey

from consilium.client.crypto import boxes
from consilium.client.rpc import Cursor
from consilium.database.registry import built_in_schemas
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.smart import store as logins
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.schema import BROWSER_KEYS
from consilium.gateway.protocols.smart.signing_key import load_signing_key
from consilium.gateway.protocols.subscriptions import store as subscriptions, topics
from consilium.gateway.protocols.subscriptions.legacy import SETTINGS_KEY
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.shared.core.subscribers import Subscriber
from consilium.gateway.workflows.staff import draft_texts, patients
from consilium.gateway.workflows.staff.draft_store import DraftStore
from consilium.gateway.workflows.staff.handovers import Handovers
from consilium.ledger.errors import Refused
from consilium.runtime.locks import folder_lock
from tests.support.unreadable_files import failing_listing
from tests.unit.gateway.stored import count, stored_bytes

ADA, BEN, LEE, SAM = (bytes([one]) * 16 for one in b"ABLS")
PROPOSALS = ("01" * 16, "02" * 16)
WARD = {
    "resourceType": "Group",
    "id": "ward-3",
    "member": [
        {"entity": {"reference": f"Patient/{ADA.hex()}", "display": "Canary Ada"}},
        {"entity": {"identifier": {"system": "urn:mrn", "value": "canary-12"}}},
    ],
    "name": "Canary ward",
}
LINES = [{"patient": one.hex(), "name": "Canary", "text": "canary note"} for one in (ADA, BEN)]


def write_sqlite(path, tables):
    with closing(sqlite3.connect(path)) as file, file:
        for table, rows in tables.items():
            file.execute(f"CREATE TABLE {table}")
            for row in rows:
                file.execute(f"INSERT INTO {table.split()[0]} VALUES ({','.join('?' * len(row))})", row)


def write_files(folder, wallet, key):
    def write(name, content):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content if isinstance(content, bytes) else json.dumps(content).encode())

    def seal(name, value):
        write(f"{name}.sealed", boxes.seal_to(wallet.encryption_public, json.dumps(value).encode()))

    write(
        "clients.json", {"clients": [{"id": "app", "name": "Canary", "redirects": ["https://app.example/"]}]}
    )
    write("screens.json", [{"key": "ab" * 32, "practitioner": LEE.hex(), "grant": "67", "until_ms": 9}])
    write("id-tokens.jwk", key.as_dict(private=True))
    write("lists/Group-ward-3.json", WARD)
    write("exports/job/Patient.ndjson", b"canary")
    for identifier in PROPOSALS:
        write(f"consents/{ADA.hex()}.{identifier}.json", {"resourceType": "Consent", "id": "canary"})
    seal(f"unfinished/{LEE.hex()}.{ADA.hex()}", {"id": "1", "version": 2, "text": "canary", "kept_ms": 3})
    seal(f"attended/{LEE.hex()}.{ADA.hex()}", {"id": ADA.hex(), "name": "Canary Ada"})
    handover = {"id": "7", "giver": LEE.hex(), "taker": SAM.hex(), "given_ms": 1, "confirmed_ms": None}
    seal(f"handovers/{LEE.hex()}.{SAM.hex()}.7", {**handover, "lines": LINES})
    write_sqlite(
        folder / "logins.sqlite",
        {
            "staff (subject, practitioner, name, sealed)": [("canary", LEE, "Dr Canary", b"root")],
            "shift (key, practitioner, sealed, until_ms)": [(b"key", LEE, b"sealed", 9)],
            "granted (id, client, practitioner, scope, patient, until_ms, subject, name, login, browser)": [
                (b"g", "app", LEE, "patient/*.rs", ADA, 9, "canary", "Dr Canary", "sub", "sid")
            ],
            "token (digest, granted, kind, scope, since_ms, until_ms, used)": [
                (hashlib.sha256(b"token").digest(), b"g", "refresh", "patient/*.rs", 1, 9, 1)
            ],
            "seen (digest, until_ms)": [(hashlib.sha256(b"3:appjti").digest(), 9)],
        },
    )
    asked = msgspec.json.encode(
        SubscriptionSettings(topics.CONSENT.url, "https://canary.example/", headers=("A: canary",))
    )
    settings = (
        msgspec.json.encode(Subscriber(LEE, "app")),
        boxes.lock(SETTINGS_KEY.digest(wallet.root), asked),
    )
    write_sqlite(
        folder / "subscriptions.sqlite",
        {
            "subscription (id, who, asked, status, error, since, told)": [
                ("s", *settings, "active", "", str(Cursor(1, 0)), 7)
            ],
            "waiting (place, subscription, patient, about, time_ms)": [(4, "s", ADA, b"about", 5)],
            "event (subscription, number, patient, about, focus, time_ms, sent)": [
                ("s", number, ADA, b"about", "Consent/canary", 5, number == 6) for number in (6, 7)
            ],
            "heard (what, cursor)": [("ledger", str(Cursor(8, 1)))],
            "proposal (id)": [(PROPOSALS[0],)],
        },
    )


@pytest.fixture
def folder(database):
    path = database.config.data_dir / "gateway"
    path.mkdir(parents=True)
    return path


def test_every_file_is_imported_and_destroyed_and_an_erasure_then_removes_the_patient(database, folder):
    key = RSAKey.generate_key(2_048, auto_kid=True)
    write_files(folder, database.wallet, key)
    stored = stored_bytes(database)
    assert list(folder.iterdir()) == []
    secrets = (b"canary", b"Canary", ADA, ADA.hex().encode(), LEE, key.as_dict(private=True)["d"].encode())
    assert [one for one in secrets if one in stored] == []

    assert Clients(database).find("app").redirects == ("https://app.example/",)
    assert load_signing_key(database).kid == key.kid
    assert count(database, BROWSER_KEYS) == 1
    store = logins.Store(database, lambda: 0)
    assert store.people() == [("canary", LEE, "Dr Canary", b"root")]
    assert store.shifts(LEE) == [(b"key", LEE, b"sealed", 9)]
    token = store.token("token")
    assert (token.kind, token.used, token.grant.patient, token.grant.browser) == ("refresh", True, ADA, "sid")
    assert not store.see("app", "jti", 9)

    lists, handovers = PatientListStore(database), Handovers(database)
    assert list(lists.read("Group", "ward-3").items()) == list(WARD.items())
    texts = draft_texts.DraftTexts(DraftStore(database, draft_texts.KIND, draft_texts.LIMITS))
    assert texts.find(LEE, ADA.hex()) == draft_texts.Text("1", 2, "canary", 3)
    attended = patients.Patients(DraftStore(database, patients.KIND, patients.LIMITS))
    assert attended.of(LEE) == [patients.Attended(ADA.hex(), "Canary Ada")]
    assert msgspec.to_builtins(handovers.of(SAM)[0].lines) == LINES

    events = subscriptions.Store(database)
    assert (events.find("s").told, events.find("s").asked.headers, events.saved_cursor()) == (
        7,
        ("A: canary",),
        Cursor(8, 1),
    )
    assert [one.number for one in events.unsent("s", 9)] == [7]
    assert [one.number for one in events.events("s", 0, 9, 9)] == [6, 7]
    queued = events.next_queued("s")
    assert queued[1:] == (ADA, b"about", 5)
    for one in Drafts(database).after(0):
        events.queue_proposal(one.position, one.id, ["s"], one.patient, 0)
    new = events.next_queued("s", queued.position)
    assert (new.ledger_id.hex(), events.next_queued("s", new.position)) == (PROPOSALS[1], None)

    database.erase(ADA, built_in_schemas())
    assert lists.read("Group", "ward-3")["member"] == WARD["member"][1:]
    assert msgspec.to_builtins(handovers.of(SAM)[0].lines) == LINES[1:]
    assert (texts.of(LEE), attended.of(LEE), Drafts(database).after(0)) == ([], [], [])
    assert (store.token("token"), events.next_queued("s"), events.events("s", 0, 9, 9)) == (None, None, [])


@pytest.mark.parametrize(
    "name",
    [
        "clients.json",
        "id-tokens.jwk",
        "logins.sqlite",
        "subscriptions.sqlite",
        "lists/List-a.json",
        "attended/a.sealed",
    ],
)
def test_a_damaged_file_is_reported_and_left_unchanged(database, folder, name):
    file, content = folder / name, b'{"clients": [{"id": "a"}' * 100
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)
    with pytest.raises(Refused, match=rf"database\.not_migrated.*{file.name}"):
        stored_bytes(database)
    assert file.read_bytes() == content


def test_nothing_is_imported_while_an_earlier_releases_endpoint_runs(database, folder):
    (folder / "clients.json").write_text("{}")
    (folder / "endpoint").mkdir()
    with folder_lock(folder / "endpoint"), pytest.raises(Refused, match=r"database\.not_migrated.*in use"):
        Clients(database)
    assert Clients(database).all() == {}


def test_a_folder_that_cannot_be_listed_is_imported_once_it_can(database, folder):
    (folder / "lists").mkdir()
    (folder / "lists/Group-ward-3.json").write_text(json.dumps(WARD))
    with failing_listing(folder / "lists"), pytest.raises(Refused, match=r"database\.not_migrated.*lists"):
        PatientListStore(database)
    assert PatientListStore(database).read("Group", "ward-3") == WARD
