"""The notifier on a real database, with a scripted chain and clock, and with local push and mail servers."""

import asyncio
import re
import ssl
from base64 import urlsafe_b64decode
from types import SimpleNamespace

import aiohttp
import pytest
from aiosmtpd.smtp import AuthResult
from joserfc import jwt
from joserfc.jwk import ECKey

from consilium.client.rpc.patient_requests import (
    AddPush,
    ConfirmEmail,
    RemoveEmail,
    RemovePush,
    SetEmail,
    ShowSettings,
)
from consilium.config.sections.services import NotificationsSection
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.contracts.registry import default_registry
from consilium.contracts.writing.corrections import Correct
from consilium.database.jobs import failed_items
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.node.services.notifications import events, mail, messages, notifier, push, settings, store
from consilium.node.services.notifications.outcomes import Outcome
from consilium.runtime.files import SECRET_MODE
from consilium.storage.events import EVENT_INDEX_LAST, Place
from consilium.testkit.contracts import NORTH, PAUL, PETRA, anchoring, granting
from tests.support.databases import leaked
from tests.support.servers.certificates import self_signed
from tests.support.servers.notification_servers import (
    PORTAL_URL,
    SENDER,
    Device,
    base64url,
    notification_servers,
)
from tests.unit.contracts import care
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.contracts.golden_lost_key_cases import replacing
from tests.unit.contracts.golden_sharing_cases import agreeing
from tests.unit.contracts.golden_writing_cases import contributing
from tests.unit.contracts.people.representation_fixtures import activate
from tests.unit.contracts.records.records_fixtures import _SHARED

pytestmark = [pytest.mark.integration, pytest.mark.extended]

HOUR_MS = 3_600_000
ADDRESS = "petra.canary@mail.example"


class Institution:
    """A notifier whose chain has one block for each event. Paul represents Petra."""

    def __init__(self, database, servers, http):
        world = self.world = _SHARED.copy()
        world.ok(PETRA, care.appointing(PAUL))
        self.database, self.servers, self.http = database, servers, http
        self.state, self.now_ms, self.base, self.events = world.state, world.time_ms, 0, []
        self.restart()

    def restart(self):
        section = NotificationsSection(**self.servers.settings)
        self.notifier = notifier.Notifier(
            section, self.database.folder, self.database, self, lambda: self.now_ms
        )
        self.configure = self.notifier.configure

    @property
    def tip(self):
        return SimpleNamespace(height=len(self.events))

    def events_of_kinds(self, after, limit, kinds):
        found = [one for one in self.events[after.height :] if one.kind in kinds]
        return found, Place(len(self.events), EVENT_INDEX_LAST)

    def emit(self, kind):
        self.events.append(Event(kind, [PETRA.id, NORTH.id], bytes(32), 0, self.now_ms, b""))

    def record(self, body, author=NORTH):
        """Anchor a record, and emit its events."""
        self.world.ok(author, body)
        self.events += self.world.events

    def subscribe(self, person=PETRA, name="phone"):
        device = self.servers.device(name)
        self.configure(person.id, AddPush(device.endpoint, device.p256dh, device.auth))
        return device

    async def run(self, later_ms=0):
        """Let time pass, send what is due, and return the pushes and emails that arrived."""
        self.now_ms += later_ms
        self.notifier.follow()
        while await self.notifier.send_due(self.http):
            pass
        return [
            one.get_nowait() for one in (self.servers.pushes, self.servers.emails) for _ in range(one.qsize())
        ]

    async def ask_for_code(self, language="en"):
        self.configure(PETRA.id, SetEmail(ADDRESS, language))
        (email,) = await self.run()
        return re.search(r"\d{6}", email.get_content())[0]


@pytest.fixture
async def institution(database):
    async with notification_servers() as servers, aiohttp.ClientSession() as http:
        yield Institution(database, servers, http)


def code_of(call, *arguments):
    with pytest.raises(Refused) as caught:
        call(*arguments)
    return caught.value.code


async def test_a_push_is_encrypted_and_signed_and_reveals_no_details(institution):
    device = institution.subscribe()
    institution.emit("recovery.proposed")
    ((request, body),) = await institution.run()
    title, text = (
        "Please check your patient portal today",
        "Something needs your attention. Log in as soon as you can.",
    )
    shown = device.show(body)
    assert shown["payload"] == {"title": title, "body": text, "urgent": True}
    assert (shown["title"], shown["body"], shown["requireInteraction"]) == (title, text, True)
    headers = [request.headers[name] for name in ("Content-Encoding", "TTL", "Urgency")]
    assert headers == ["aes128gcm", "604800", "high"]
    token, key = re.fullmatch(r"vapid t=(\S+), k=(\S+)", request.headers["Authorization"]).groups()
    institution.restart()
    assert key == institution.configure(PETRA.id, ShowSettings()).push_key
    point = urlsafe_b64decode(key + "=")
    public = ECKey.import_key(
        {"kty": "EC", "crv": "P-256", "x": base64url(point[1:33]), "y": base64url(point[33:])}
    )
    claims = jwt.decode(token, public, ["ES256"]).claims
    assert (claims["sub"], claims["aud"]) == (f"mailto:{SENDER}", f"http://{institution.servers.push_host}")


@pytest.mark.parametrize("status", [429, 403], ids=["busy", "rejected token"])
async def test_a_push_waits_as_long_as_its_service_asks(institution, status):
    institution.subscribe()
    institution.servers.push_status, institution.servers.push_headers = status, {"Retry-After": "3600"}
    institution.notifier.notify(PETRA.id)
    assert [len(await institution.run(later_ms)) for later_ms in (0, HOUR_MS - 1, 1)] == [1, 0, 1]


@pytest.mark.parametrize(
    ("reply", "outcome"),
    [
        ("530 5.7.0 Authentication required", Outcome.RETRY),
        ("554 5.7.1 Access denied", Outcome.RETRY),
        ("550 Relaying denied", Outcome.RETRY),
        ("553 5.1.8 Sender address rejected", Outcome.RETRY),
        ("550 5.1.0 <news@st-anna.example>: Sender address rejected: User unknown", Outcome.RETRY),
        ("550 Sender verify failed", Outcome.RETRY),
        ("550 SMTP AUTH is required for message submission on port 587", Outcome.RETRY),
        ("553 sorry, that domain isn't in my list of allowed rcpthosts (#5.7.1)", Outcome.RETRY),
        ("550 <author@relay.example>: No such user", Outcome.REJECTED),
        ("552 5.2.2 Mailbox full", Outcome.RETRY),
        ("550 5.1.1 No such user", Outcome.REJECTED),
        ("550 No such user", Outcome.REJECTED),
    ],
)
async def test_an_email_is_dropped_only_if_its_address_is_at_fault(reply, outcome, tmp_path):
    async with notification_servers() as servers:
        servers.mail_reply = reply
        section, message = NotificationsSection(**servers.settings), messages.news("en", is_urgent=True)
        assert (await asyncio.to_thread(mail.send, section, tmp_path, ADDRESS, message)).outcome is outcome


async def test_notifications_are_merged_reach_representatives_and_survive_a_restart(institution):
    institution.subscribe(PETRA, "petra")
    institution.subscribe(PAUL, "paul")
    institution.record(contributing(), PETRA)
    institution.emit("consent.granted")
    assert await institution.run() == []
    for label in "abc":
        institution.record(anchoring(label, PETRA, bundle=f"news/{label}"))
    institution.restart()
    assert sorted(request.path for request, _ in await institution.run()) == ["/push/paul", "/push/petra"]
    institution.restart()
    institution.notifier.notify(PETRA.id)
    assert await institution.run() == []
    assert [request.path for request, _ in await institution.run(60_000)] == ["/push/petra"]
    institution.configure(PAUL.id, RemovePush())
    institution.emit("emergency.declared")
    assert [request.path for request, _ in await institution.run()] == ["/push/petra"]


def test_a_representative_does_not_learn_of_a_sensitive_record():
    world = _SHARED.copy()
    world.ok(PETRA, care.appointing(PAUL))
    for code, told in ((GENERAL, {PETRA.id, PAUL.id}), (HIV, {PETRA.id})):
        old, new = (anchoring(f"{one}{code}", PETRA, bundle=f"{one}{code}", classes=[code]) for one in "xy")
        for bodies in ((old, new), (Correct(new.record, old.record, []),)):
            world.ok(NORTH, *bodies)
            news = [one for one in world.events if one.kind in events.urgency_by_kind()]
            assert events.recipients(news, world.state, world.time_ms).keys() == told


def test_a_patient_is_told_of_a_choice_about_sharing_unless_she_signed_it():
    world = _SHARED.copy()
    for sender, expected in ((NORTH, {PETRA.id: False}), (PETRA, {})):
        world.ok(sender, agreeing(sender.name))
        assert events.recipients(world.events, world.state, world.time_ms) == expected


def test_a_pending_erasure_notifies_everybody_who_can_contest_it_but_no_blocked_guardian():
    world = activate(_SHARED.copy(), 7)
    record = anchoring("allergy", PETRA)
    world.ok(NORTH, record)
    world.ok(PETRA, care.appointing(PAUL))
    world.ok(PAUL, erasing(records=[record.record]))
    requests = world.events
    assert events.recipients(requests, world.state, world.time_ms) == {PETRA.id: True, PAUL.id: True}
    world.ok(PETRA, granting("block", PAUL, effect="deny", purposes=None))
    assert events.recipients(requests, world.state, world.time_ms) == {PETRA.id: True}
    world.ok(PETRA, erasing("own", records=[record.record]))
    own_requests = [event for event in world.events if event.kind in events.urgency_by_kind()]
    assert events.recipients(own_requests, world.state, world.time_ms) == {}


async def test_retries_are_durable_and_bounded_and_a_dead_subscription_is_removed(institution, monkeypatch):
    monkeypatch.setattr(notifier, "ATTEMPTS_MAX", 3)
    institution.subscribe()
    for status, attempts in ((503, [1, 0, 1, 1, 0]), (307, [1, 0, 0, 0, 0]), (410, [1, 0, 0, 0, 0])):
        assert institution.configure(PETRA.id, ShowSettings()).devices
        institution.servers.push_status = status
        institution.notifier.notify(PETRA.id)
        made = []
        for later_ms in (0, 1, HOUR_MS, HOUR_MS, HOUR_MS):
            institution.restart()
            made.append(len(await institution.run(later_ms)))
        assert made == attempts
    assert institution.configure(PETRA.id, ShowSettings()).devices == []


def stored_failures(database):
    with database.read() as transaction:
        return failed_items.oldest(transaction, "", 0, 10)


async def test_an_abandoned_notification_is_stored_until_an_operator_retries_or_discards_it(
    institution, monkeypatch
):
    monkeypatch.setattr(notifier, "ATTEMPTS_MAX", 1)
    database = institution.database
    institution.subscribe()
    for is_discarded in (False, True):
        accepting_status, institution.servers.push_status = institution.servers.push_status, 503
        institution.notifier.notify(PETRA.id)
        assert len(await institution.run(HOUR_MS)) == 1
        assert await institution.run(HOUR_MS) == []
        (item,) = stored_failures(database)
        assert (item.state, item.code) == ("failed", "notifications.undelivered")
        institution.servers.push_status = accepting_status
        with database.write() as transaction:
            if is_discarded:
                failed_items.request_discard(transaction, item.id)
            else:
                failed_items.request_retry(transaction, "", item.id)
        assert len(await institution.run()) == (0 if is_discarded else 1)
        assert stored_failures(database) == []


@pytest.mark.parametrize("error", [KeyError("bug"), Refused("database.damaged")], ids=repr)
async def test_a_failing_event_or_channel_holds_up_no_other_notification(institution, monkeypatch, error):
    institution.subscribe(name="petra")
    institution.subscribe(PAUL, name="paul")
    recipients, send = events.recipients, push.PushSender.send

    def failing_recipients(page, *arguments):
        if any(event.kind == "emergency.declared" for event in page):
            raise error
        return recipients(page, *arguments)

    async def failing_send(sender, http, channel, message):
        if channel.address.endswith("petra"):
            raise error
        return await send(sender, http, channel, message)

    institution.emit("emergency.declared")
    institution.emit("recovery.proposed")
    with monkeypatch.context() as faults:
        faults.setattr(events, "recipients", failing_recipients)
        faults.setattr(push.PushSender, "send", failing_send)
        assert [request.path for request, _ in await institution.run()] == ["/push/paul"]
    jobs = [item.job for item in stored_failures(institution.database)]
    assert jobs == ["notification events", "notification delivery"]
    institution.restart()
    pushes = await institution.run(events.AGE_MS_MAX)
    assert sorted(request.path for request, _ in pushes) == ["/push/paul", "/push/petra"]
    assert stored_failures(institution.database) == []


async def test_a_closed_mailbox_is_shown_but_pages_no_operator(institution, monkeypatch):
    institution.configure(PETRA.id, ConfirmEmail(await institution.ask_for_code()))
    monkeypatch.setattr(mail, "send", lambda *_: mail.Attempt(mail.Outcome.REJECTED, "SMTP 550"))
    institution.notifier.notify(PETRA.id)
    assert await institution.run(HOUR_MS) == []
    (item,) = stored_failures(institution.database)
    assert (item.state, item.code, item.is_discardable) == ("delayed", "notifications.unknown_mailbox", True)


async def test_a_guardian_is_asked_once_to_repeat_a_lost_request(institution):
    device = institution.subscribe(PAUL)
    institution.notifier.tell_of_lost_request(PAUL.id)
    institution.emit("records.completed")
    ((_, body),) = await institution.run()
    assert device.show(body)["title"] == "Please repeat your recent request"
    institution.notifier.notify(PAUL.id)
    ((_, body),) = await institution.run(HOUR_MS)
    assert device.show(body)["title"] == "News in your patient portal"


async def test_replacing_lost_keys_removes_the_earlier_push_subscriptions(institution):
    institution.subscribe(name="lost")
    institution.record(replacing(institution.world), PETRA)
    assert await institution.run(0) == []
    assert institution.configure(PETRA.id, ShowSettings()).devices == []
    institution.subscribe(name="new")
    institution.notifier.notify(PETRA.id)
    assert len(await institution.run(0)) == 1


async def test_replacing_lost_keys_removes_the_earlier_email_address(institution):
    institution.configure(PETRA.id, ConfirmEmail(await institution.ask_for_code()))
    institution.record(replacing(institution.world), PETRA)
    assert await institution.run(HOUR_MS) == []
    assert institution.configure(PETRA.id, ShowSettings()).email == ""
    institution.configure(PETRA.id, ConfirmEmail(await institution.ask_for_code()))
    institution.notifier.notify(PETRA.id)
    assert len(await institution.run(HOUR_MS)) == 1


async def test_an_email_address_gets_notifications_only_after_it_is_confirmed(institution):
    code = await institution.ask_for_code("de")
    institution.configure(PETRA.id, SetEmail(ADDRESS, "de"))
    institution.emit("recovery.proposed")
    assert await institution.run() == []
    assert code_of(institution.configure, PETRA.id, ConfirmEmail("ü")) == "notifications.wrong_code"
    assert institution.configure(PETRA.id, ConfirmEmail(f" {code[:3]} {code[3:]}")).is_email_confirmed
    institution.servers.mail_reply = "451 Try again later"
    institution.emit("records.completed")
    assert await institution.run() == []
    institution.servers.mail_reply = "250 OK"
    (email,) = await institution.run(HOUR_MS)
    assert (email["From"], email["To"], email["Subject"]) == (
        SENDER,
        ADDRESS,
        "Neues in Ihrem Patientenportal",
    )
    assert email.get_content().splitlines()[:3] == [
        "Melden Sie sich an, um zu sehen, was es Neues gibt.",
        "",
        PORTAL_URL,
    ]
    institution.notifier.notify(PETRA.id)
    assert institution.configure(PETRA.id, RemoveEmail()).email == ""
    assert await institution.run(HOUR_MS) == []


async def test_codes_expire_and_cannot_be_guessed_or_used_to_flood_a_mailbox(institution):
    configure, code = institution.configure, await institution.ask_for_code()
    for _ in range(settings.WRONG_CODES_MAX):
        assert code_of(configure, PETRA.id, ConfirmEmail("wrong")) == "notifications.wrong_code"
    for _ in range(settings.CODES_PER_DAY_MAX - 1):
        assert code_of(configure, PETRA.id, ConfirmEmail(code)) == "notifications.code_expired"
        code = await institution.ask_for_code()
        institution.now_ms += HOUR_MS
    assert code_of(configure, PETRA.id, SetEmail("other@mail.example")) == "notifications.too_many_codes"
    assert code_of(configure, PAUL.id, SetEmail(ADDRESS.upper())) == "notifications.too_many_codes"


async def test_channels_are_validated_limited_encrypted_exported_and_erased(institution):
    database, configure = institution.database, institution.configure
    devices = [institution.subscribe(name=f"canary-{number}") for number in range(settings.DEVICES_MAX)]
    institution.subscribe(name="canary-0")
    assert code_of(institution.subscribe) == "notifications.too_many_devices"
    stranger = Device("https://push.invalid/x")
    for endpoint, key in ((stranger.endpoint, stranger.p256dh), (devices[0].endpoint, "B" * 87)):
        assert (
            code_of(configure, PAUL.id, AddPush(endpoint, key, stranger.auth))
            == "notifications.bad_subscription"
        )
    await institution.ask_for_code()
    institution.notifier.notify(PETRA.id)
    assert leaked(database, store.SCHEMA, b"canary", devices[0].auth.encode(), PETRA.id) == []
    with database.read() as transaction:
        exported = repr(list(store.export(transaction, PETRA.id)))
    assert [one in exported for one in (ADDRESS, devices[0].endpoint, devices[0].auth)] == [True, True, False]
    database.erase(PETRA.id, [store.SCHEMA])
    assert await institution.run() == []
    with database.read() as transaction:
        assert [transaction.execute(one.select()).all() for one in (store.CHANNELS, store.QUEUE)] == [[], []]


@pytest.mark.parametrize(
    ("endpoint", "is_allowed"),
    [
        ("https://push.example/send/a:b?c=d", True),
        ("https://push.example:443/a", True),
        ("https://eu.web.example/a", True),
        ("http://push.example/a", False),
        ("https://push.example:8443/a", False),
        ("https://push.example.other.example/a", False),
        ("https://push.example@other.example/a", False),
        ("https://other.example\\.web.example/a", False),
        ("https://otherweb.example/a", False),
        ("https://push.example/a\n", False),
    ],
)
def test_only_the_operators_push_hosts_are_allowed(endpoint, is_allowed):
    assert push.is_allowed(endpoint, ["push.example", "*.web.example"]) == is_allowed


@pytest.mark.parametrize(
    "address",
    ["", "ada", "a@b.example\r\nBcc: c@d.example", "a@b.example, c@d.example", "=?utf-8?q?a?=@b.example"],
)
def test_an_invalid_email_address_is_rejected(address):
    assert code_of(mail.normalised, address) == "notifications.bad_address"


def test_every_event_kind_that_triggers_a_notification_exists():
    assert {*events.NON_URGENT, *events.URGENT} <= default_registry().events.keys()


@pytest.mark.filterwarnings("ignore:Session.login_data:DeprecationWarning")
async def test_the_smtp_password_is_sent_only_to_a_verified_server(tmp_path):
    certificate, key = self_signed(tmp_path)
    tls, logins = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    tls.load_cert_chain(certificate, key)
    (tmp_path / "smtp.secret").write_text("letmein")
    (tmp_path / "smtp.secret").chmod(SECRET_MODE)

    def authenticate(server, session, envelope, mechanism, given):
        logins.append((given.login, given.password))
        return AuthResult(success=True)

    attempts = []
    for context, authority in ((None, certificate), (tls, ""), (tls, certificate)):
        async with notification_servers(tls_context=context, authenticator=authenticate) as servers:
            secure = {"smtp_security": "starttls", "smtp_user": "portal", "smtp_ca_file": authority}
            section, message = (
                NotificationsSection(**servers.settings | secure),
                messages.news("en", is_urgent=False),
            )
            attempts.append(await asyncio.to_thread(mail.send, section, tmp_path, ADDRESS, message))
    assert [attempt.outcome for attempt in attempts] == [Outcome.RETRY, Outcome.RETRY, Outcome.SENT]
    assert attempts[1].reason == "the server's TLS certificate was rejected: self-signed certificate"
    assert logins == [(b"portal", b"letmein")]
