"""A helper that computes the digests of an envelope that a test has built or altered."""

from __future__ import annotations

from consilium.client.crypto.envelope import Context, Seals, anchor_of, envelope_digest, parse


def envelope_digests_of(envelope: bytes, context: Context) -> Seals:
    """Return an envelope's digest and anchor. Raises the errors of `parse`."""
    return Seals(envelope_digest(envelope), anchor_of(parse(envelope), context))
