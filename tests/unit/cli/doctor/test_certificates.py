"""Certificates that programs would refuse."""

from __future__ import annotations

import datetime
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

pytestmark = pytest.mark.integration

HOST = "node.st-anna.example"
NOW = datetime.datetime.now(datetime.UTC)


class Signer(NamedTuple):
    name: str
    key: ec.EllipticCurvePrivateKey


def signer(name: str) -> Signer:
    return Signer(name, ec.generate_private_key(ec.SECP256R1()))


def certificate(own: Signer, by: Signer, *hosts: str, days: int = 90) -> bytes:
    names = [x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, one.name)]) for one in (own, by)]
    builder = (
        x509.CertificateBuilder()
        .subject_name(names[0])
        .issuer_name(names[1])
        .public_key(own.key.public_key())
        .serial_number(1)
        .not_valid_before(NOW - datetime.timedelta(days=100))
        .not_valid_after(NOW + datetime.timedelta(days=days))
        .add_extension(
            x509.SubjectAlternativeName([x509.DNSName(host) for host in hosts or [HOST]]), critical=False
        )
    )
    return builder.sign(by.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def shows(sick: Any, own: Signer, chain: bytes) -> None:
    """Have the node show it."""
    private = own.key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (sick.folder / "rpc.pem").write_bytes(chain)
    (sick.folder / "rpc.key").write_bytes(private)
    (sick.folder / "rpc.key").chmod(0o600)
    sick.type(
        f"consilium node set {sick.folder} rpc.tls_certificate=rpc.pem rpc.tls_key=rpc.key rpc.hosts={HOST}"
    )


@pytest.fixture
def own() -> Signer:
    return signer(HOST)


def test_a_valid_certificate_has_no_findings(sick: Any, own: Signer) -> None:
    shows(sick, own, certificate(own, own))
    assert sick.findings() == []


@pytest.mark.parametrize(("days", "word"), [(3, "ends"), (-1, "ended")])
def test_doctor_suggests_renewing_an_expiring_certificate(
    sick: Any, own: Signer, days: int, word: str
) -> None:
    shows(sick, own, certificate(own, own, days=days))
    finding = sick.is_healed("certificate.ending", types="openssl req -x509")
    assert f" {word} at " in finding.detail


def test_doctor_reports_a_certificate_for_another_host_name(sick: Any, own: Signer) -> None:
    shows(sick, own, certificate(own, own, "old.st-anna.example"))
    finding = sick.is_healed("certificate.other_name", types=f"DNS:old.st-anna.example,DNS:{HOST}")
    assert HOST in finding.detail


def test_a_wildcard_certificate_covers_the_host(sick: Any, own: Signer) -> None:
    shows(sick, own, certificate(own, own, "*.st-anna.example"))
    assert sick.findings() == []


def test_doctor_suggests_appending_a_missing_intermediate_certificate(sick: Any, own: Signer) -> None:
    root, between = signer("Root"), signer("Between")
    shows(sick, own, certificate(own, between))
    (sick.folder / "chain.pem").write_bytes(certificate(between, root))
    sick.is_healed("certificate.incomplete", types=">>")


def test_doctor_suggests_the_full_chain_file_in_the_same_folder(sick: Any, own: Signer) -> None:
    root, between = signer("Root"), signer("Between")
    alone, above = certificate(own, between), certificate(between, root)
    shows(sick, own, alone)
    (sick.folder / "chain.pem").write_bytes(above)
    (sick.folder / "fullchain.pem").write_bytes(alone + above)
    sick.is_healed("certificate.incomplete", types="fullchain.pem")


def test_an_omitted_root_certificate_is_not_reported(sick: Any, own: Signer) -> None:
    root = signer("Root")
    shows(sick, own, certificate(own, root))
    (sick.folder / "root.pem").write_bytes(certificate(root, root))
    assert sick.findings() == []


def test_no_renewal_command_is_suggested_for_a_ca_signed_certificate(sick: Any, own: Signer) -> None:
    shows(sick, own, certificate(own, signer("Root"), days=3))
    (finding,) = sick.findings()
    assert (finding.code, finding.command) == ("certificate.ending", "")


def test_doctor_reports_a_key_that_does_not_match_the_certificate(sick: Any, own: Signer) -> None:
    shows(sick, own, certificate(signer(HOST), own))
    sick.is_healed("config.invalid_value", types="openssl req -x509")


def test_doctor_reports_a_world_readable_tls_key(sick: Any, own: Signer, tmp_path: Path) -> None:
    shows(sick, own, certificate(own, own))
    (sick.folder / "rpc.key").chmod(0o644)
    sick.is_healed("config.insecure_file", types="chmod 600")
