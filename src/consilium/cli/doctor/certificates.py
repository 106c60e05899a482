"""Checks of the TLS certificates of a node's RPC server and FHIR gateway."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, secrets
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.expiry import CERTIFICATE, CHAIN_BYTES_MAX, of_certificate
from consilium.runtime.files import exists, read_bounded
from consilium.runtime.net.certificate import Certificate
from consilium.runtime.net.listener import is_address

SELF_SIGNED_DAYS: Final = 365
EXPIRY_CODES: Final = {
    "candidate": "ending.candidate",
    "credential": "ending.credential",
    "erasure": "ending.erasure",
    "online_key": "ending.online_key",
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
            alt_names = (
                self.certificates[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            )
        except x509.ExtensionNotFound:
            return []
        return [
            *alt_names.get_values_for_type(x509.DNSName),
            *map(str, alt_names.get_values_for_type(x509.IPAddress)),
        ]

    def renewal(self, *extra_names: str) -> str:
        """Return a command that renews the certificate for its current names and `extra_names`.

        Returns an empty string if the certificate cannot be renewed on this machine.
        """
        leaf = self.certificates[0]
        if self.chain.parent.parent == CERTBOT:
            return shell_command(["certbot", "renew", "--cert-name", self.chain.parent.name])
        if leaf.issuer != leaf.subject:
            return ""
        names = [name for name in dict.fromkeys([*self.names, *extra_names]) if name]
        alt_names = (
            ",".join(f"{'IP' if is_address(name) else 'DNS'}:{name}" for name in names) or "DNS:localhost"
        )
        common_name = names[0] if names else "localhost"
        openssl_command = [
            "openssl",
            "req",
            "-x509",
            "-key",
            self.key,
            "-out",
            self.chain,
            "-days",
            SELF_SIGNED_DAYS,
        ]
        return shell_command(
            [*openssl_command, "-subj", f"/CN={common_name}", "-addext", f"subjectAltName={alt_names}"]
        )


@check(after=(configuration, secrets))
def key_pairs(node: ExaminedNode) -> Iterator[Finding]:
    """Each certificate is readable and matches its private key."""
    for served_certificate in _served_certificates(node):
        try:
            Certificate(
                str(served_certificate.chain), str(served_certificate.key), served_certificate.section
            )
        except Refused as refusal:
            fix_command = (
                served_certificate.renewal()
                if exists(served_certificate.chain) and exists(served_certificate.key)
                else ""
            )
            yield Finding(refusal.code, refusal.detail, fix_command)


@check(after=(configuration, secrets, key_pairs))
def certificate_expiry(node: ExaminedNode) -> Iterator[Finding]:
    """No certificate expires within 30 days, or is in the last quarter of its lifetime."""
    now_ms = node.machine.clock_ms()
    for served in _served_certificates(node):
        expiry = of_certificate(served.section, served.chain, served.certificates)
        if expiry.is_near(now_ms):
            yield Finding("certificate.ending", expiry.describe(now_ms), served.renewal())


@check(after=(configuration,))
def other_deadlines(node: ExaminedNode) -> Iterator[Finding]:
    """No key or credential expires soon, no vote closes soon without the institution, and no erasure waits."""
    for expiry in ((node.status or {}).get("ending") or {}).get("soon", ()):
        if expiry["what"] == CERTIFICATE:
            continue
        command = ["consilium", "governance", "vote", expiry["name"], "--node", node.folder]
        yield Finding(
            EXPIRY_CODES[expiry["what"]],
            expiry["reason"],
            shell_command(command) if expiry["what"] == "vote" else "",
        )


@check(after=(configuration, secrets, key_pairs))
def host_names(node: ExaminedNode) -> Iterator[Finding]:
    """Each certificate covers the host names that clients use."""
    for served in _served_certificates(node):
        missing_hosts = [
            host for host in served.hosts if not any(_covers(name, host) for name in served.names)
        ]
        if missing_hosts:
            covered_names = ", ".join(served.names) or "nobody"
            detail = f"[{served.section}] {served.chain} is for {covered_names}, but not for {', '.join(missing_hosts)}"
            yield Finding("certificate.other_name", detail, served.renewal(*missing_hosts))


@check(after=(configuration, secrets, key_pairs))
def chains(node: ExaminedNode) -> Iterator[Finding]:
    """Each certificate file includes the intermediate certificates that are available in its folder."""
    for served in _served_certificates(node):
        leaf, last_certificate = served.certificates[0], served.certificates[-1]
        for path, sibling_chain in _sibling_certificates(served):
            if sibling_chain[0] == leaf and len(sibling_chain) > len(served.certificates):
                setting = f"{served.section}.tls_certificate={path}"
                fix_command = shell_command(["consilium", "node", "set", node.folder, setting])
            elif (
                sibling_chain[0].subject == last_certificate.issuer != sibling_chain[0].issuer
            ):  # skip self-signed root certificates
                fix_command = f"{shell_command(['cat', path])} >> {shell_command([served.chain])}"
            else:
                continue
            detail = (
                f"[{served.section}] {served.chain} lacks the certificate of "
                f"{last_certificate.issuer.rfc4514_string()}"
            )
            yield Finding("certificate.incomplete", detail, fix_command)
            break


def _served_certificates(node: ExaminedNode) -> Iterator[ServedCertificate]:
    rpc, gateway, folder = node.config.rpc, node.config.gateway, node.config.folder
    if rpc.tls_certificate:
        yield ServedCertificate("rpc", folder / rpc.tls_certificate, folder / rpc.tls_key, list(rpc.hosts))
    if gateway.tls_certificate:
        host = urlsplit(gateway.url).hostname
        chain, key = folder / gateway.tls_certificate, folder / gateway.tls_key
        yield ServedCertificate("gateway", chain, key, [host] if host else [])


def _sibling_certificates(
    served_certificate: ServedCertificate,
) -> Iterator[tuple[Path, list[x509.Certificate]]]:
    """Yield the other certificate files in the same folder, longest chain first."""
    siblings = []
    for path in sorted(
        {*served_certificate.chain.parent.glob("*.pem"), *served_certificate.chain.parent.glob("*.crt")}
        - {served_certificate.chain}
    ):
        with suppress(ValueError, Refused):
            siblings.append((path, x509.load_pem_x509_certificates(read_bounded(path, CHAIN_BYTES_MAX))))
    yield from sorted(siblings, key=lambda sibling: -len(sibling[1]))


def _covers(name: str, host: str) -> bool:
    """Return whether a certificate name matches a host. A wildcard matches one label (RFC 6125, section 6.4.3)."""
    name, host = name.lower(), host.lower().strip("[]")
    return name == host or (name.startswith("*.") and host.partition(".")[2] == name[2:])
