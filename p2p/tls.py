"""Mutual TLS 1.3 in which a peer's identity is its Ed25519 key.

There is no certificate authority; each node issues its own certificate. Python's `ssl` has no verification callback
and OpenSSL needs a trust anchor, so each side builds an anchor from the expected public key (subject = node id,
CA:TRUE, path length 0). OpenSSL never checks an anchor's own signature, so any key may sign it. The peer's leaf
names the node id as issuer, and is signed by and contains that same key, so only the private key's holder passes.

As an anchor, a member could issue leaves for other keys that OpenSSL would accept. The leaf's key is therefore
compared with the current members after the handshake (`peer_key`), and certificate names are never trusted. A leaf
for another node's public key is useless, because TLS 1.3 proves possession of the private key.

Certificates depend only on the key. They are valid from 1970 to 9999-12-31 (RFC 5280 section 4.1.2.5), because
governance ends membership and a node with a wrong clock must stay reachable. `num_tickets = 0` disables resumption,
which would skip certificates and could outlive a membership.

Sources: RFC 8446 (TLS 1.3), RFC 8410 (Ed25519 in X.509), RFC 5280 section 6.1 (path validation, which excludes the
anchor's signature) and section 4.2.1.9 (path length).
"""

from __future__ import annotations

import datetime
import secrets
import ssl
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from consilium.ledger.crypto import KEY_BYTES, SEED_BYTES, SigningKey, Tag
from consilium.ledger.errors import PeerFault
from consilium.runtime.memory_files import DESCRIPTORS_FOLDER, open_memory_file

CERTIFICATE_BYTES_MAX: Final = 4_096
SERIAL_BYTES: Final = 16
NOT_BEFORE: Final = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
NOT_AFTER: Final = datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=datetime.UTC)
ORGANIZATION: Final = "Consilium node"
"""The organisation name, which appears only in the leaf certificate's subject.

The subject must differ from the issuer, or OpenSSL treats the leaf as a trust anchor.
"""

_SERIAL = Tag("consilium.p2p.certificate.serial")
# The encoder requires a signer for the anchor, but the signature is never checked: RFC 5280 section 6.1.1 (d).
_ANCHOR_SIGNER: Final = Ed25519PrivateKey.from_private_bytes(bytes(SEED_BYTES))


def node_name(key: bytes) -> x509.Name:
    """Return the subject of a node's anchor: its key in hexadecimal, which fills a common name's 64 characters."""
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, key.hex())])


def anchor_certificate(key: bytes) -> bytes:
    """Build the DER trust anchor for a raw 32-byte Ed25519 public key. Raises ValueError for an invalid key."""
    name = node_name(key)
    builder = (
        _builder(subject=name, issuer=name, key=key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(key_cert_sign=True), critical=True)
    )
    return builder.sign(_ANCHOR_SIGNER, None).public_bytes(Encoding.DER)


def leaf_certificate(key: SigningKey) -> bytes:
    """Return the DER certificate that a node presents. The node issues it for its own key and signs it with that
    key.
    """
    issuer = node_name(key.public)
    subject = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, ORGANIZATION), *issuer])
    builder = (
        _builder(subject=subject, issuer=issuer, key=key.public)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(digital_signature=True), critical=True)
        .add_extension(
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
            critical=False,
        )
    )
    return builder.sign(Ed25519PrivateKey.from_private_bytes(key.seed), None).public_bytes(Encoding.DER)


def certificate_key(certificate: bytes) -> bytes:
    """Return the raw 32-byte Ed25519 key in a DER certificate. Raises PeerFault if it has none."""
    if len(certificate) > CERTIFICATE_BYTES_MAX:
        raise PeerFault(f"a certificate of {len(certificate)} bytes; the limit is {CERTIFICATE_BYTES_MAX}")
    try:
        key = x509.load_der_x509_certificate(certificate).public_key()
    except ValueError, UnsupportedAlgorithm:
        raise PeerFault("cannot parse the peer's certificate") from None
    if not isinstance(key, Ed25519PublicKey):
        raise PeerFault("the key in the peer's certificate is not Ed25519")
    return key.public_bytes(Encoding.Raw, PublicFormat.Raw)


def peer_key(connection: ssl.SSLObject | ssl.SSLSocket | None) -> bytes:
    """Return the peer's key after a handshake. Raises PeerFault unless it used TLS 1.3 with an Ed25519 leaf.

    The peer is not authenticated until the caller has compared the key with the current members.
    """
    if connection is None or connection.version() != "TLSv1.3":
        raise PeerFault("the connection is not TLS 1.3")
    certificate = connection.getpeercert(binary_form=True)
    if certificate is None:
        raise PeerFault("the peer showed no certificate")
    return certificate_key(certificate)


class Credentials:
    """A node's certificate, and a factory for TLS contexts that trust given keys.

    Contexts are immutable. New ones are created when membership changes, at a millisecond or two each.
    """

    def __init__(self, key: SigningKey) -> None:
        self._chain = _pem(leaf_certificate(key))
        self._private_key = Ed25519PrivateKey.from_private_bytes(key.seed)
        self._last_client_context: tuple[bytes, ssl.SSLContext] | None = None

    def server_context(self, keys: Iterable[bytes]) -> ssl.SSLContext:
        """Create a context for incoming connections, which requires a certificate from one of these keys."""
        context = self._context(ssl.PROTOCOL_TLS_SERVER, keys)
        context.num_tickets = 0
        return context

    def client_context(self, key: bytes) -> ssl.SSLContext:
        """Return a context for dialling one peer, which trusts only that peer's key. Its channels share it."""
        if self._last_client_context is None or self._last_client_context[0] != key:
            self._last_client_context = key, self._context(ssl.PROTOCOL_TLS_CLIENT, (key,))
        return self._last_client_context[1]

    def _context(self, protocol: int, keys: Iterable[bytes]) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.check_hostname = False  # A peer is identified by its key.
        context.verify_mode = ssl.CERT_REQUIRED
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.maximum_version = ssl.TLSVersion.TLSv1_3
        anchors = b"".join([anchor_certificate(key) for key in keys])
        if anchors:
            context.load_verify_locations(cadata=anchors)
        with _key_file(self._private_key, self._chain) as (path, password):
            context.load_cert_chain(path, password=password)
        return context


@contextmanager
def _key_file(private_key: Ed25519PrivateKey, certificate_pem: bytes) -> Iterator[tuple[str, bytes | None]]:
    """Provide a temporary key file for `load_cert_chain`, which cannot read a key from memory.

    On Linux, it is an anonymous in-memory file. Elsewhere, it has mode 0600 and is encrypted with a random password
    that never leaves this process.
    """
    if (memory_file := open_memory_file("consilium-tls")) is not None:
        with memory_file:
            key_pem = private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
            memory_file.write(certificate_pem + key_pem)
            memory_file.flush()
            yield f"{DESCRIPTORS_FOLDER}/{memory_file.fileno()}", None
        return
    password = secrets.token_hex(KEY_BYTES).encode("ascii")
    encrypted_key_pem = private_key.private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(password)
    )
    with tempfile.NamedTemporaryFile(prefix="consilium-tls-") as file:  # created with mode 0600
        file.write(certificate_pem + encrypted_key_pem)
        file.flush()
        yield file.name, password


def _builder(*, subject: x509.Name, issuer: x509.Name, key: bytes) -> x509.CertificateBuilder:
    serial = (
        int.from_bytes(_SERIAL.digest(key)[:SERIAL_BYTES], "big") | 1
    )  # positive: RFC 5280 section 4.1.2.2
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(Ed25519PublicKey.from_public_bytes(key))
        .serial_number(serial)
        .not_valid_before(NOT_BEFORE)
        .not_valid_after(NOT_AFTER)
    )


def _usage(*, digital_signature: bool = False, key_cert_sign: bool = False) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=digital_signature,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=key_cert_sign,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )


def _pem(certificate: bytes) -> bytes:
    return ssl.DER_cert_to_PEM_cert(certificate).encode("ascii")
