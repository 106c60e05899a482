"""A push service and aiosmtpd's mail server on loopback, which collect the notifications that a node sends."""

import asyncio
import json
import secrets
import subprocess
from base64 import urlsafe_b64encode
from contextlib import asynccontextmanager
from email import message_from_bytes, policy

from aiohttp import web
from aiohttp.test_utils import RawTestServer
from aiosmtpd.smtp import SMTP
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from scripts.tooling.distribution import portal_build

WAIT_S = 120
SENDER = "portal@hospital.example"
PORTAL_URL = "https://records.hospital.example/"


def base64url(raw):
    return urlsafe_b64encode(raw).decode().rstrip("=")


class Device:
    """A browser's side of a push subscription."""

    def __init__(self, endpoint):
        self._key = ec.generate_private_key(ec.SECP256R1())
        self.endpoint, self.auth = endpoint, base64url(secrets.token_bytes(16))
        self.p256dh = base64url(
            self._key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        )

    def show(self, body):
        """Decrypt a message with http_ece, and return what the portal's service worker shows for it."""
        portal_build.install()
        private = f"{self._key.private_numbers().private_value:064x}"
        given = json.dumps({"body": body.hex(), "privateKey": private, "auth": self.auth})
        command = [portal_build.node(), portal_build.ROOT / "tests" / "web" / "push.mjs"]
        return json.loads(
            subprocess.run(command, input=given, capture_output=True, text=True, check=True).stdout
        )


class Servers:
    """The received messages. `push_status` and `mail_reply` decide how the servers answer."""

    def __init__(self):
        self.pushes, self.emails = asyncio.Queue(), asyncio.Queue()
        self.push_status, self.mail_reply = 201, "250 OK"
        self.push_headers = {}
        self.push_host, self.smtp_port = "", 0

    @property
    def settings(self):
        """The keys of `[notifications]`."""
        mail = {"smtp_host": "127.0.0.1", "smtp_port": self.smtp_port, "smtp_security": "none"}
        return {"sender": SENDER, "portal_url": PORTAL_URL, "push_hosts": [self.push_host], **mail}

    def device(self, name="phone"):
        return Device(f"http://{self.push_host}/push/{name}")

    async def next_push(self):
        return await asyncio.wait_for(self.pushes.get(), WAIT_S)

    async def next_email(self):
        return await asyncio.wait_for(self.emails.get(), WAIT_S)

    async def handle_push(self, request):
        self.pushes.put_nowait((request, await request.read()))
        return web.Response(
            status=self.push_status, headers={"Location": "/push/elsewhere", **self.push_headers}
        )

    async def handle_RCPT(self, server, session, envelope, address, options):
        envelope.rcpt_tos.append(address)
        return self.mail_reply

    async def handle_DATA(self, server, session, envelope):
        email = message_from_bytes(envelope.content, policy=policy.default)
        assert envelope.rcpt_tos == [email["To"]]
        self.emails.put_nowait(email)
        return "250 OK"


@asynccontextmanager
async def notification_servers(**smtp_options):
    servers, loop = Servers(), asyncio.get_running_loop()
    mail = await loop.create_server(
        lambda: SMTP(servers, hostname="mail", loop=loop, **smtp_options), "127.0.0.1", 0
    )
    async with mail, RawTestServer(servers.handle_push) as push:
        servers.push_host, servers.smtp_port = f"127.0.0.1:{push.port}", mail.sockets[0].getsockname()[1]
        yield servers
