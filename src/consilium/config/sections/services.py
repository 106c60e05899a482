"""The sections that configure a node's services for patients and readers."""

from __future__ import annotations

import re
from typing import Annotated, Final, Literal

from msgspec import Meta

from consilium.config.sections.values import (
    HTTP_URL,
    Host,
    Port,
    Section,
    Text,
)

_RELAY: Final = re.compile(
    r"(turns?|stuns?):([A-Za-z0-9.-]{1,253}|\[[0-9a-fA-F:.]{2,45}\])(:[0-9]{1,5})?(\?transport=(udp|tcp))?"
)


class CustodianSection(Section, frozen=True):
    """The institution's wallet, without which the node neither holds key shares nor releases records."""

    wallet_file: Annotated[str, Meta(max_length=1_024, description="The institution's wallet.")] = ""
    passphrase_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The file with its passphrase; mode 0600. Empty: CONSILIUM_WALLET_PASSPHRASE.",
        ),
    ] = ""
    passphrase_command: Annotated[
        list[Annotated[str, Meta(max_length=4_096)]],
        Meta(
            max_length=64,
            description="Instead of that file, a program that prints the passphrase, and its arguments. It runs in "
            "this folder without a shell.",
        ),
    ] = []
    passphrase_command_timeout_s: Annotated[
        int, Meta(ge=1, le=600, description="How long that program may take.")
    ] = 30
    pkcs11_module: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="Instead of that file, the library of a PKCS#11 token that holds the key.",
        ),
    ] = ""
    pkcs11_token: Annotated[str, Meta(max_length=32, description="The token's label.")] = ""
    pkcs11_key: Annotated[
        str, Meta(min_length=1, max_length=128, description="The label of the token's HMAC key.")
    ] = "consilium-wallet"
    pkcs11_pin_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The file with its user PIN; mode 0600. Empty: CONSILIUM_PKCS11_PIN.",
        ),
    ] = ""
    release_staleness_max_ms: Annotated[
        int,
        Meta(
            ge=1_000,
            le=3_600_000,
            description="The node releases records only for this long after a quorum last confirmed that it has "
            "every block.",
        ),
    ] = 60_000
    repair: Annotated[
        bool,
        Meta(
            description="Whether the node starts repairs of key shares. It always helps with other nodes' repairs."
        ),
    ] = True
    repair_delay_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=86_400_000,
            description="How long clients have to deliver a new epoch's shares before a repair.",
        ),
    ] = 10_000


class PatientsSection(Section, frozen=True):
    """Patient discovery by national identifier, as in `consilium patients find` (docs/adr/0050)."""

    institutions: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description="The RPC addresses of institutions to query directly. Empty: query all through this node.",
        ),
    ] = []
    questions_per_day: Annotated[
        int,
        Meta(
            ge=0,
            le=10_000_000,
            description="The most queries of each kind that this node answers per institution per day.",
        ),
    ] = 1_000


class CarryingSection(Section, frozen=True):
    """The relaying of operations that people sign at home, such as visit bookings (docs/adr/0026)."""

    hands_in: Annotated[
        bool,
        Meta(
            description="Whether the node submits relayed operations in the institution's name. This needs the "
            "institution's wallet."
        ),
    ] = True
    acts_per_minute: Annotated[
        int,
        Meta(
            ge=1, le=1_000_000, description="The most relayed operations that it submits per minute in total."
        ),
    ] = 600
    key_acts_per_minute: Annotated[
        int,
        Meta(
            ge=8,
            le=1_000_000,
            description="The most relayed operations that it considers per key per minute.",
        ),
    ] = 60


class RoomsSection(Section, frozen=True):
    """WebRTC signaling and TURN servers for calls between patients and clinicians (docs/reference/rpc.md)."""

    relay_urls: Annotated[
        list[Text],
        Meta(
            max_length=8,
            description="The institution's TURN servers, for browsers that cannot connect directly, such as "
            '"turn:turn.clinic.example:3478". Empty: none.',
        ),
    ] = []
    relay_secret_file: Annotated[
        Text,
        Meta(
            description="The file with the secret shared with the TURN servers (coturn's static-auth-secret); mode "
            "0600."
        ),
    ] = "relay.secret"
    relay_only: Annotated[
        bool,
        Meta(
            description="Whether calls must go through the TURN servers, which hides each side's IP address from "
            "the other."
        ),
    ] = False
    rooms_max: Annotated[
        int,
        Meta(
            ge=1,
            le=100_000,
            description="The most concurrent signaling channels. Each uses up to about 80 KiB.",
        ),
    ] = 1_000

    def __post_init__(self) -> None:
        invalid_url = next((url for url in self.relay_urls if not _RELAY.fullmatch(url)), None)
        if invalid_url is not None:
            raise ValueError(
                f'Expected a TURN server such as "turn:turn.clinic.example:3478", not {invalid_url!r}'
            )
        if self.relay_only and not any(url.startswith("turn") for url in self.relay_urls):
            raise ValueError("relay_only needs a TURN server in relay_urls")


class NotificationsSection(Section, frozen=True):
    """Web Push and email notifications for the institution's patients (docs/guides/operators/notifications.md)."""

    sender: Annotated[
        str,
        Meta(
            max_length=254,
            pattern=r"\A([A-Za-z0-9._+-]+@[A-Za-z0-9.-]+)?\Z",
            description="The address from which emails come. Push services get it as the operator's contact.",
        ),
    ] = ""
    portal_url: Annotated[
        str, Meta(max_length=1_024, description="The portal's public URL, which emails show. Empty: no link.")
    ] = ""
    push_hosts: Annotated[
        list[Annotated[str, Meta(max_length=260, pattern=r"\A(\*\.)?[a-z0-9.-]+(:[0-9]{1,5})?\Z")]],
        Meta(
            max_length=64,
            description='The only push services that the node contacts, such as "fcm.googleapis.com" or '
            '"*.push.apple.com". Empty: no Web Push.',
        ),
    ] = []
    smtp_host: Annotated[str, Meta(max_length=253, description="The mail server. Empty: no email.")] = ""
    smtp_port: Annotated[Port, Meta(description="The mail server's port.")] = 587
    smtp_security: Annotated[
        Literal["starttls", "tls", "none"],
        Meta(description="How the connection is encrypted. Use none only for a relay on a trusted network."),
    ] = "starttls"
    smtp_ca_file: Annotated[
        str, Meta(max_length=1_024, description="A PEM file of the mail server's CAs. Empty: the public CAs.")
    ] = ""
    smtp_user: Annotated[
        str, Meta(max_length=255, pattern=r"\A[ -~]*\Z", description="The SMTP user. Empty: no login.")
    ] = ""
    smtp_password_file: Annotated[
        Text, Meta(description="The file with that user's password; mode 0600.")
    ] = "smtp.secret"

    def __post_init__(self) -> None:
        if (self.push_hosts or self.smtp_host) and not self.sender:
            raise ValueError('push_hosts and smtp_host need a sender, such as "portal@st-anna.example"')
        if self.portal_url and not HTTP_URL.fullmatch(self.portal_url):
            raise ValueError('Expected a URL as portal_url, such as "https://records.st-anna.example/"')
        if self.smtp_user and self.smtp_security == "none":
            raise ValueError("smtp_user needs an encrypted connection: set smtp_security to starttls or tls")
