"""Let a patient permit genes to a reader, with a consent whose encrypted condition names the genes' labels."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from consilium.applications.genomes.client.reading import read_genomes
from consilium.applications.genomes.errors import NOT_FOUND
from consilium.applications.genomes.model.naming import LABEL_PREFIX, label_of
from consilium.client import Committed, Session, conditions_of, consent, consents_of
from consilium.contracts.api import Condition, Provision
from consilium.ledger.api import Refused

OWN_PURPOSE: Final = "PATRQT"


class Permission(NamedTuple):
    """An active consent for genes. `until_ms` is its exclusive end. `genes` is None if its condition cannot be read."""

    consent: bytes
    reader: bytes | None
    genes: Sequence[str] | None
    purposes: Sequence[str]
    until_ms: int


class Granted(NamedTuple):
    """A new permission. The `unreached` custodians did not confirm its condition, and release nothing without it."""

    permission: Permission
    committed: Committed
    unreached: Sequence[bytes]


async def permit(
    session: Session,
    reader: bytes,
    genes: Collection[str],
    until_ms: int,
    purposes: Sequence[str] = ("TREAT",),
) -> Granted:
    """Permit a reader to see the variants and results of some genes. `consent.revoke` ends the permission.

    Args:
        session: The patient's session.
        reader: The id of a practitioner, an institution or a team.
        genes: The names of regions in the patient's genome, in upper or lower case.
        until_ms: The exclusive end in block time.
        purposes: The purpose of use codes.

    Returns:
        The permission and its transaction.

    Raises:
        Refused: `genomes.not_found` if the patient's genome has no such gene, and as `consent.grant_provisions`.
    """
    genomes = await read_genomes(session, OWN_PURPOSE, session.identity)
    wanted = {one.upper() for one in genes}
    regions = [(name, one) for genome in genomes for name, one in genome.regions.items()]
    if not wanted or wanted.difference(name.upper() for name, _ in regions):
        known = ", ".join(sorted({name for name, _ in regions}))
        raise NOT_FOUND(f"your genome has only these genes: {known}" if known else "your chart has no genome")
    chosen = [(name, one) for name, one in regions if name.upper() in wanted]
    names = sorted({name for name, _ in chosen})
    provision = Provision(
        depth=0,
        effect="permit",
        actors=[reader],
        purposes=list(purposes),
        compartments=sorted({compartment for _, one in chosen for compartment in one.compartments}),
        not_before=0,
        not_after=until_ms,
        conditional=True,
    )
    unreached: list[bytes] = []
    identifier, committed = await consent.grant_provisions(
        session,
        [provision],
        conditions=[Condition(provision=0, labels=list(map(label_of, names)))],
        on_undelivered=unreached.extend,
    )
    return Granted(Permission(identifier, reader, names, purposes, until_ms), committed, unreached)


async def permissions(session: Session) -> list[Permission]:
    """List the patient's active permissions for genes. Wider consents, such as for all genetic records, are left out.

    Args:
        session: The patient's session.

    Returns:
        The permissions, oldest first.
    """
    found, now_ms = [], await session.tip_ms()
    for line in await consents_of(session.rpc, session.identity):
        if line.is_conditional and line.effect == "permit" and line.standing(now_ms) == "active":
            genes = await _genes_of(session, line.consent)
            if genes != []:
                found.append(Permission(line.consent, line.grantee, genes, line.purposes, line.not_after_ms))
    return found


async def _genes_of(session: Session, identifier: bytes) -> list[str] | None:
    """Return the genes that a consent names, or None if its condition is unavailable or was for an earlier wallet."""
    try:
        conditions = await conditions_of(session, identifier)
    except Refused as refusal:
        if refusal.code not in ("vault.unknown", "sealing.wrong_key"):
            raise
        return None
    labels = (label for one in conditions for label in one.labels or ())
    return [one.removeprefix(LABEL_PREFIX) for one in labels if one.startswith(LABEL_PREFIX)]
