"""Checks of the TLS certificates of a node's RPC server and FHIR gateway."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, secrets
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.expiry import CERTIFICATE, CHAIN_BYTES_MAX, of_certificate
from consilium.runtime.files import read_bounded
from consilium.runtime.net.certificate import Certificate
from consilium.runtime.net.listener import is_address

SELF_SIGNED_DAYS: Final = 365
ENDING: Final = {
    "candidate": "ending.candidate",
    "credential": "ending.credential",
    "proposal": "ending.proposal",
    "vote": "ending.vote",
}
CERTBOT: Final = Path("/etc/letsencrypt/live")


@dataclass(frozen=True, slots=True)
class ServedCertificate:
    """A configured certificate chain and key, with the host names that clients use to reach the server."""

    section: str
    chain: Path
    key: Path
    hosts: list[str]

    @property
    def certificates(self) -> list[x509.Certificate]:
        """The certificate chain, leaf first. Raises `Refused` (`config.*`) if it cannot be read."""
        try:
            return x509.load_pem_x509_certificates(read_bounded(self.chain, CHAIN_BYTES_MAX))
        except ValueError as error:
            raise Refused("config.invalid_value", f"{self.chain}: {error}") from None

    @property
    def names(self) -> list[str]:
        """The DNS names and IP addresses in the certificate's subject alternative names."""
        try:
            told = self.certificates[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except x509.ExtensionNotFound:
            return []
        return [
            *told.get_values_for_type(x509.DNSName),
            *map(str, told.get_values_for_type(x509.IPAddress)),
        ]

    def renewal(self, *more: str) -> str:
        """Return a command that renews the certificate for its names and `more`, or an empty string if it cannot be
        renewed locally.
        """
        own = self.certificates[0]
        if self.chain.parent.parent == CERTBOT:
            return shell_command(["certbot", "renew", "--cert-name", self.chain.parent.name])
        if own.issuer != own.subject:
            return ""
        names = [name for name in dict.fromkeys([*self.names, *more]) if name]
        told = ",".join(f"{'IP' if is_address(name) else 'DNS'}:{name}" for name in names) or "DNS:localhost"
        first = names[0] if names else "localhost"
        made = ["openssl", "req", "-x509", "-key", self.key, "-out", self.chain, "-days", SELF_SIGNED_DAYS]
        return shell_command([*made, "-subj", f"/CN={first}", "-addext", f"subjectAltName={told}"])


@check(after=(configuration, secrets))
def pairs(node: Examined) -> Iterator[Finding]:
    """Each certificate is readable and matches its private key."""
    for shown in _shown(node):
        try:
            Certificate(str(shown.chain), str(shown.key), shown.section)
        except Refused as refusal:
            mend = shown.renewal() if shown.chain.exists() and shown.key.exists() else ""
            yield Finding(refusal.code, refusal.detail, mend)


@check(after=(configuration, secrets, pairs))
def ends(node: Examined) -> Iterator[Finding]:
    """No certificate expires within 30 days, or is in the last quarter of its lifetime."""
    now_ms = node.machine.clock_ms()
    for shown in _shown(node):
        ending = of_certificate(shown.section, shown.chain, shown.certificates)
        if ending.is_near(now_ms):
            yield Finding("certificate.ending", ending.words(now_ms), shown.renewal())


@check(after=(configuration,))
def others(node: Examined) -> Iterator[Finding]:
    """No credential of the institution or its staff expires soon, and no vote that it has yet to cast closes soon."""
    for one in ((node.status or {}).get("ending") or {}).get("soon", ()):
        if one["what"] == CERTIFICATE:
            continue
        command = ["consilium", "governance", "vote", one["name"], "--node", node.folder]
        yield Finding(
            ENDING[one["what"]], one["reason"], shell_command(command) if one["what"] == "vote" else ""
        )


@check(after=(configuration, secrets, pairs))
def names(node: Examined) -> Iterator[Finding]:
    """Each certificate covers the host names that clients use."""
    for shown in _shown(node):
        missing = [host for host in shown.hosts if not any(_covers(name, host) for name in shown.names)]
        if missing:
            whose = ", ".join(shown.names) or "nobody"
            detail = f"[{shown.section}] {shown.chain} is for {whose}, but not for {', '.join(missing)}"
            yield Finding("certificate.other_name", detail, shown.renewal(*missing))


@check(after=(configuration, secrets, pairs))
def chains(node: Examined) -> Iterator[Finding]:
    """Each certificate file includes the intermediate certificates that are available in its folder."""
    for shown in _shown(node):
        own, last = shown.certificates[0], shown.certificates[-1]
        for path, beside in _sibling_certificates(shown):
            if beside[0] == own and len(beside) > len(shown.certificates):
                change = f"{shown.section}.tls_certificate={path}"
                mend = shell_command(["consilium", "node", "set", node.folder, change])
            elif beside[0].subject == last.issuer != beside[0].issuer:  # skip self-signed root certificates
                mend = f"{shell_command(['cat', path])} >> {shell_command([shown.chain])}"
            else:
                continue
            detail = (
                f"[{shown.section}] {shown.chain} lacks the certificate of {last.issuer.rfc4514_string()}"
            )
            yield Finding("certificate.incomplete", detail, mend)
            break


def _shown(node: Examined) -> Iterator[ServedCertificate]:
    rpc, gateway, folder = node.config.rpc, node.config.gateway, node.config.folder
    if rpc.tls_certificate:
        yield ServedCertificate("rpc", folder / rpc.tls_certificate, folder / rpc.tls_key, list(rpc.hosts))
    if gateway.tls_certificate:
        host = urlsplit(gateway.url).hostname
        chain, key = folder / gateway.tls_certificate, folder / gateway.tls_key
        yield ServedCertificate("gateway", chain, key, [host] if host else [])


def _sibling_certificates(shown: ServedCertificate) -> Iterator[tuple[Path, list[x509.Certificate]]]:
    """Yield the other certificate files in the same folder, longest chain first."""
    found = []
    for path in sorted(
        {*shown.chain.parent.glob("*.pem"), *shown.chain.parent.glob("*.crt")} - {shown.chain}
    ):
        with suppress(ValueError, Refused):
            found.append((path, x509.load_pem_x509_certificates(read_bounded(path, CHAIN_BYTES_MAX))))
    yield from sorted(found, key=lambda one: -len(one[1]))


def _covers(name: str, host: str) -> bool:
    """Return whether a certificate name matches a host. A wildcard matches one label (RFC 6125, section 6.4.3)."""
    name, host = name.lower(), host.lower().strip("[]")
    return name == host or (name.startswith("*.") and host.partition(".")[2] == name[2:])
