"""Sign, store and revoke health cards. Each function runs inside the caller's transaction."""

from __future__ import annotations

import secrets
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

import msgspec
import sqlalchemy as sa
from joserfc.jwk import ECKey

from consilium.applications.vaccination.database import doses, keys
from consilium.applications.vaccination.database.schema import ATTESTED, CARDS, KEYS, RIDS
from consilium.applications.vaccination.formats.health_cards import claims, jws, qr_codes
from consilium.applications.vaccination.model.dose import CertificateReference, Dose
from consilium.contracts.api import about_key
from consilium.database import DatabaseTransaction

RID_BYTES: Final = 9


class IssuedCard(NamedTuple):
    """A signed card and its doses, in the order of its bundle."""

    jws: str
    doses: Sequence[Dose]


def issue(
    transaction: DatabaseTransaction,
    issuer_url: str,
    certified_doses: Sequence[Dose],
    identity: Collection[str],
    now_ms: int,
) -> list[IssuedCard]:
    """Return a card for each series of one patient's certified doses. A long series is divided to fit QR codes."""
    key = keys.signing_key(transaction, now_ms)
    issued_cards, remaining_series = [], claims.series_of(certified_doses)
    while remaining_series:
        series = remaining_series.pop(0)
        content = claims.content(series, identity)
        references = msgspec.msgpack.encode([dose.certificate for dose in series])
        content_hash = transaction.database.lookup(
            "vaccination.card",
            series[0].account,
            issuer_url,
            key.thumbprint(),
            references,
            msgspec.json.encode(content),
        )
        stored_jws = transaction.execute(
            sa.select(CARDS.c.jws).where(CARDS.c.content == content_hash)
        ).scalar()
        if stored_jws is not None:
            issued_cards.append(IssuedCard(transaction.unpack(stored_jws, str), series))
            continue
        revocation_id = secrets.token_urlsafe(RID_BYTES)
        card = IssuedCard(
            jws.sign(
                {"iss": issuer_url, "nbf": now_ms // 1000, "vc": {**content, "rid": revocation_id}}, key
            ),
            series,
        )
        if len(card.jws) > qr_codes.SINGLE_CHARS_MAX and len(series) > 1:
            remaining_series[:0] = series[: len(series) // 2], series[len(series) // 2 :]
        else:
            _insert(transaction, card, content_hash, revocation_id, key)
            issued_cards.append(card)
    return issued_cards


def attested(
    transaction: DatabaseTransaction, certificate_hash: bytes
) -> list[tuple[str, CertificateReference]]:
    """Return the health cards issued for the certificate with this keyed hash, as pairs of the card's revocation id and
    the certificate version that it covers.
    """
    rows = transaction.execute(ATTESTED.select().where(ATTESTED.c.certificate == certificate_hash)).all()
    return [(row.rid, transaction.unpack(row.reference, CertificateReference)) for row in rows]


def references_of(
    revocation_ids: Collection[str], transaction: DatabaseTransaction
) -> list[CertificateReference]:
    """Return the certificate versions that some cards cover. No index serves this, so use it only after a failure."""
    rows = transaction.execute(ATTESTED.select().where(ATTESTED.c.rid.in_(revocation_ids))).all()
    return [transaction.unpack(row.reference, CertificateReference) for row in rows]


def revoke(transaction: DatabaseTransaction, certificate_hash: bytes, revocation_id: str) -> None:
    """Add a card to its key's revocation list. This is idempotent.

    `certificate_hash` is the keyed hash of the certificate that caused the revocation.
    """
    transaction.execute(
        ATTESTED.delete().where(ATTESTED.c.certificate == certificate_hash, ATTESTED.c.rid == revocation_id)
    )
    key_id = transaction.execute(
        sa.select(RIDS.c.kid).where(RIDS.c.rid == revocation_id, ~RIDS.c.is_revoked)
    ).scalar()
    if key_id is not None:
        transaction.execute(RIDS.update().where(RIDS.c.rid == revocation_id).values(is_revoked=True))
        transaction.execute(
            KEYS.update().where(KEYS.c.kid == key_id).values(crl_version=KEYS.c.crl_version + 1)
        )
    transaction.execute(CARDS.delete().where(CARDS.c.rid == revocation_id))


def _insert(
    transaction: DatabaseTransaction, card: IssuedCard, content_hash: bytes, revocation_id: str, key: ECKey
) -> None:
    database = transaction.database
    transaction.insert(RIDS, {"rid": revocation_id, "kid": key.thumbprint(), "is_revoked": False})
    for reference in filter(None, (dose.certificate for dose in card.doses)):
        certificate_hash = doses.certificate_lookup_key(database, about_key(reference.key))
        row = {
            "certificate": certificate_hash,
            "rid": revocation_id,
            "reference": transaction.pack(None, reference),
        }
        transaction.insert_new(ATTESTED, row)
    # Without an account, no erasure could find the card, so it is not stored.
    if account := card.doses[0].account:
        patient = database.patient_ref(account)
        transaction.insert(
            CARDS,
            {
                "content": content_hash,
                "patient": patient,
                "rid": revocation_id,
                "jws": transaction.pack(patient, card.jws),
            },
        )
