"""The sections that configure the logs, telemetry and outbound connections of every process."""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated, Final, Literal

from msgspec import Meta

from consilium.config.sections.values import (
    Host,
    Section,
    Text,
)

_DOMAIN: Final = re.compile(r"(\*?\.)?([A-Za-z0-9_-]+\.)*[A-Za-z][A-Za-z0-9_-]*\.?")
_PROXY: Final = re.compile(
    r"https?://([A-Za-z0-9._-]+|\[[0-9a-fA-F:.]+\])(:[1-5]?[0-9]{1,4}|:6[0-4][0-9]{3})?/?"
)


class TelemetrySection(Section, frozen=True):
    """Traces and the audit feed of the gateway (docs/guides/operators/monitoring.md)."""

    traces_url: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="An OTLP/HTTP collector, such as http://localhost:4318/v1/traces. Empty: no traces.",
        ),
    ] = ""
    audit_address: Annotated[
        str,
        Meta(
            max_length=300, description='The "host:port" of a syslog server with TLS. Empty: no audit feed.'
        ),
    ] = ""
    audit_ca_file: Annotated[
        str,
        Meta(max_length=1_024, description="A PEM file of CA certificates for it. Empty: the public CAs."),
    ] = ""
    audit_certificate: Annotated[
        str,
        Meta(max_length=1_024, description="The gateway's client certificate, if the server requires one."),
    ] = ""
    audit_key: Annotated[str, Meta(max_length=1_024, description="That certificate's private key.")] = ""


class OutboundSection(Section, frozen=True):
    """The proxy and certificate authority of requests to outside services (docs/guides/operators/outbound.md)."""

    proxy: Annotated[
        str,
        Meta(
            max_length=300,
            description='The proxy\'s URL, such as "http://proxy.st-anna.example:3128". Empty: none.',
        ),
    ] = ""
    proxy_user: Annotated[
        str, Meta(max_length=255, pattern=r"\A[^:]*\Z", description="The user at the proxy. Empty: no login.")
    ] = ""
    proxy_password_file: Annotated[
        Text, Meta(description="The file with that user's password; mode 0600.")
    ] = "proxy.secret"
    no_proxy: Annotated[
        list[Host],
        Meta(
            max_length=256,
            description='Domains and networks that are reached directly, such as "st-anna.example" or "10.0.0.0/8".',
        ),
    ] = []
    ca_file: Annotated[
        str,
        Meta(
            max_length=1_024, description="A PEM file of CAs to trust besides the public ones. Empty: none."
        ),
    ] = ""

    def __post_init__(self) -> None:
        if self.proxy and not _PROXY.fullmatch(self.proxy):
            raise ValueError(
                'Expected a URL without a user or a path as proxy, such as "http://proxy.example:3128"'
            )
        for pattern in self.no_proxy:
            try:
                if not _DOMAIN.fullmatch(pattern):
                    ipaddress.ip_network(pattern, strict=False)
            except ValueError:
                raise ValueError(
                    f'Expected an ASCII domain or a network such as "10.0.0.0/8" in no_proxy, not "{pattern}"'
                ) from None


class LogSection(Section, frozen=True):
    """Logs go to standard error."""

    level: Annotated[
        Literal["debug", "info", "warning", "error"], Meta(description="The lowest level that is logged.")
    ] = "info"
    format: Annotated[
        Literal["auto", "json", "console"],
        Meta(
            description="json: one JSON object per line. console: readable text. auto: console on a terminal, and "
            "json otherwise."
        ),
    ] = "auto"
