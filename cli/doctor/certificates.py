"""Checks of the certificates that a node shows to programs: of its RPC, and of the FHIR endpoint beside it."""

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
from consilium.cli.doctor.machine import words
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
class Shown:
    """A pair of files that the configuration names, and the hosts by which programs call what shows it."""

    section: str
    chain: Path
    key: Path
    hosts: list[str]

    @property
    def certificates(self) -> list[x509.Certificate]:
        """The chain, its own certificate first. Raises Refused `config.*`."""
        try:
            return x509.load_pem_x509_certificates(read_bounded(self.chain, CHAIN_BYTES_MAX))
        except ValueError as error:
            raise Refused("config.invalid_value", f"{self.chain}: {error}") from None

    @property
    def names(self) -> list[str]:
        """For whom the certificate is, as it says itself."""
        try:
            told = self.certificates[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except x509.ExtensionNotFound:
            return []
        return [
            *told.get_values_for_type(x509.DNSName),
            *map(str, told.get_values_for_type(x509.IPAddress)),
        ]

    def renewal(self, *more: str) -> str:
        """What makes it anew, for its names and `more`: where this machine can do that by itself."""
        own = self.certificates[0]
        if self.chain.parent.parent == CERTBOT:
            return words(["certbot", "renew", "--cert-name", self.chain.parent.name])
        if own.issuer != own.subject:
            return ""
        names = [name for name in dict.fromkeys([*self.names, *more]) if name]
        told = ",".join(f"{'IP' if is_address(name) else 'DNS'}:{name}" for name in names) or "DNS:localhost"
        first = names[0] if names else "localhost"
        made = ["openssl", "req", "-x509", "-key", self.key, "-out", self.chain, "-days", SELF_SIGNED_DAYS]
        return words([*made, "-subj", f"/CN={first}", "-addext", f"subjectAltName={told}"])


@check(after=(configuration, secrets))
def pairs(node: Examined) -> Iterator[Finding]:
    """Each certificate can be read, and its key belongs to it."""
    for shown in _shown(node):
        try:
            Certificate(str(shown.chain), str(shown.key), shown.section)
        except Refused as refusal:
            mend = shown.renewal() if shown.chain.exists() and shown.key.exists() else ""
            yield Finding(refusal.code, refusal.detail, mend)


@check(after=(configuration, secrets, pairs))
def ends(node: Examined) -> Iterator[Finding]:
    """No certificate ends within 30 days, or within the last quarter of its life."""
    now_ms = node.machine.clock_ms()
    for shown in _shown(node):
        ending = of_certificate(shown.section, shown.chain, shown.certificates)
        if ending.is_near(now_ms):
            yield Finding("certificate.ending", ending.words(now_ms), shown.renewal())


@check(after=(configuration,))
def others(node: Examined) -> Iterator[Finding]:
    """No credential of the institution or its staff ends soon, and no vote that waits for it."""
    for one in ((node.status or {}).get("ending") or {}).get("soon", ()):
        if one["what"] == CERTIFICATE:
            continue
        command = ["consilium", "governance", "vote", one["name"], "--node", node.folder]
        yield Finding(ENDING[one["what"]], one["reason"], words(command) if one["what"] == "vote" else "")


@check(after=(configuration, secrets, pairs))
def names(node: Examined) -> Iterator[Finding]:
    """Each certificate is for the names by which programs call."""
    for shown in _shown(node):
        missing = [host for host in shown.hosts if not any(_covers(name, host) for name in shown.names)]
        if missing:
            whose = ", ".join(shown.names) or "nobody"
            detail = f"[{shown.section}] {shown.chain} is for {whose}, and not for {', '.join(missing)}"
            yield Finding("certificate.other_name", detail, shown.renewal(*missing))


@check(after=(configuration, secrets, pairs))
def chains(node: Examined) -> Iterator[Finding]:
    """Each file has the whole chain, where that lies beside it."""
    for shown in _shown(node):
        own, last = shown.certificates[0], shown.certificates[-1]
        for path, beside in _beside(shown):
            if beside[0] == own and len(beside) > len(shown.certificates):
                change = f"{shown.section}.tls_certificate={path}"
                mend = words(["consilium", "node", "set", node.folder, change])
            elif beside[0].subject == last.issuer != beside[0].issuer:  # who signed itself is an authority
                mend = f"{words(['cat', path])} >> {words([shown.chain])}"
            else:
                continue
            detail = (
                f"[{shown.section}] {shown.chain} lacks the certificate of {last.issuer.rfc4514_string()}"
            )
            yield Finding("certificate.incomplete", detail, mend)
            break


def _shown(node: Examined) -> Iterator[Shown]:
    rpc, gateway, folder = node.config.rpc, node.config.gateway, node.config.folder
    if rpc.tls_certificate:
        yield Shown("rpc", folder / rpc.tls_certificate, folder / rpc.tls_key, list(rpc.hosts))
    if gateway.tls_certificate:
        host = urlsplit(gateway.url).hostname
        chain, key = folder / gateway.tls_certificate, folder / gateway.tls_key
        yield Shown("gateway", chain, key, [host] if host else [])


def _beside(shown: Shown) -> Iterator[tuple[Path, list[x509.Certificate]]]:
    """Files with other certificates in the same folder, the longest first."""
    found = []
    for path in sorted(
        {*shown.chain.parent.glob("*.pem"), *shown.chain.parent.glob("*.crt")} - {shown.chain}
    ):
        with suppress(ValueError, Refused):
            found.append((path, x509.load_pem_x509_certificates(read_bounded(path, CHAIN_BYTES_MAX))))
    yield from sorted(found, key=lambda one: -len(one[1]))


def _covers(name: str, host: str) -> bool:
    """Whether a certificate's name holds for a host: a star stands for one label (RFC 6125, section 6.4.3)."""
    name, host = name.lower(), host.lower().strip("[]")
    return name == host or (name.startswith("*.") and host.partition(".")[2] == name[2:])
