"""Send Web Push messages (RFC 8030). The `webpush` library encrypts them (RFC 8291)."""

from __future__ import annotations

import asyncio
import base64
import re
from collections.abc import Sequence
from typing import Final

import aiohttp
import msgspec
import webpush
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from joserfc import jwt
from joserfc.jwk import ECKey
from yarl import URL

from consilium.config.sections.services import NotificationsSection
from consilium.ledger.errors import Refused
from consilium.node.services.notifications.messages import Message
from consilium.node.services.notifications.outcomes import Attempt, Outcome
from consilium.node.services.notifications.store import Channel
from consilium.runtime.clock import wall_s
from consilium.runtime.net.retry_after import retry_after_s

TIMEOUT_S: Final = 15.0
TTL_S: Final = 7 * 24 * 60 * 60
"""How long a push service keeps a message for a device that is offline."""
TOKEN_LIFETIME_S: Final = 12 * 60 * 60
PAYLOAD_BYTES: Final = 256
"""Every payload is padded to this length, so that its size does not reveal its language."""
LOOPBACK_HOSTS: Final = ("127.0.0.1", "localhost")

_ENDPOINT: Final = re.compile(r"(https?)://([a-z0-9-]+(?:\.[a-z0-9-]+)*)(:[0-9]{1,5})?/[!-~]*")


def is_allowed(endpoint: str, hosts: Sequence[str]) -> bool:
    """Return whether the operator allows an endpoint's host and port. Only a loopback host may use plain HTTP."""
    if (match := _ENDPOINT.fullmatch(endpoint)) is None:
        return False
    scheme, host, port = match.groups("")
    if scheme == "http" and host not in LOOPBACK_HOSTS:
        return False
    authority = host if (scheme, port) == ("https", ":443") else host + port
    return any(
        authority.endswith(pattern[1:]) if pattern.startswith("*.") else authority == pattern
        for pattern in hosts
    )


def require_usable(channel: Channel, hosts: Sequence[str]) -> None:
    """Validate a new subscription. Raises Refused `notifications.bad_subscription`."""
    if not is_allowed(channel.address, hosts):
        raise Refused("notifications.bad_subscription", "the operator does not allow this push service")
    try:
        public_key_bytes = base64.urlsafe_b64decode(channel.p256dh + "==")
        ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), public_key_bytes)
        _subscription(channel)
    except ValueError:
        raise Refused("notifications.bad_subscription", "its address or its key is invalid") from None


def _subscription(channel: Channel) -> webpush.WebPushSubscription:
    keys = {"auth": channel.auth, "p256dh": channel.p256dh}
    return webpush.WebPushSubscription.model_validate({"endpoint": channel.address, "keys": keys})


def new_key() -> bytes:
    """Generate a VAPID private key as PEM."""
    return bytes(webpush.VAPID.generate_keys()[0])


class PushSender:
    """Sends messages in the name of one VAPID key."""

    def __init__(self, section: NotificationsSection, private_pem: bytes) -> None:
        public_key = serialization.load_pem_private_key(private_pem, None).public_key()
        public_pem = public_key.public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
        )
        self.public_key: str = webpush.VAPID.get_application_server_key(public_key)
        self._hosts = section.push_hosts
        self._encoder = webpush.WebPush(private_pem, public_pem, section.sender, TTL_S)
        self._signing_key, self._contact = ECKey.import_key(private_pem), f"mailto:{section.sender}"

    def _authorization(self, endpoint: str) -> str:
        """Return the VAPID header (RFC 8292). The library's own leaves the endpoint's port out of the audience."""
        url = URL(endpoint)
        audience = f"{url.scheme}://{url.host_port_subcomponent}"
        claims = {"aud": audience, "exp": int(wall_s()) + TOKEN_LIFETIME_S, "sub": self._contact}
        return f"vapid t={jwt.encode({'alg': 'ES256'}, claims, self._signing_key)}, k={self.public_key}"

    async def send(self, http: aiohttp.ClientSession, channel: Channel, message: Message) -> Attempt:
        """Send a message to a device's push service."""
        if not is_allowed(channel.address, self._hosts):
            return Attempt(Outcome.REJECTED, "the push service is no longer allowed")
        payload = {"title": message.title, "body": message.body, "urgent": message.is_urgent}
        padded_payload = msgspec.json.encode(payload).ljust(PAYLOAD_BYTES)
        encrypted_message = await asyncio.to_thread(self._encoder.get, padded_payload, _subscription(channel))
        headers = {name: str(value) for name, value in encrypted_message.headers.items()} | {
            "authorization": self._authorization(channel.address),
            "Content-Type": "application/octet-stream",
            "Urgency": "high" if message.is_urgent else "normal",
        }
        try:
            async with http.post(
                URL(channel.address, encoded=True),
                data=encrypted_message.encrypted,
                headers=headers,
                allow_redirects=False,
                timeout=aiohttp.ClientTimeout(total=TIMEOUT_S),
            ) as response:
                return Attempt(
                    _outcome_of(response.status),
                    f"HTTP {response.status}",
                    retry_after_s(response.headers, TTL_S),
                )
        except (aiohttp.ClientError, TimeoutError) as error:
            return Attempt(Outcome.RETRY, type(error).__name__)


def _outcome_of(status: int) -> Outcome:
    if 200 <= status < 300:
        return Outcome.SENT
    if status in (404, 410):
        return Outcome.GONE
    # The operator can repair the key or the clock behind 401 and 403 (RFC 8292, section 4.2), and a
    # proxy's login behind 407.
    return Outcome.RETRY if status in (401, 403, 407, 408, 429) or status >= 500 else Outcome.REJECTED
