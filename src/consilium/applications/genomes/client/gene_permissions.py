"""Let a patient give a reader access to individual genes.

The permission is a consent whose encrypted condition lists the genes' labels.
"""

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
    """A new permission.

    `unreached` lists the custodians that did not confirm receiving the consent's condition. They release nothing until
    they have it.
    """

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
    requested_genes = {gene.upper() for gene in genes}
    regions = [(name, region) for genome in genomes for name, region in genome.regions.items()]
    if not requested_genes or requested_genes.difference(name.upper() for name, _ in regions):
        available_genes = ", ".join(sorted({name for name, _ in regions}))
        raise NOT_FOUND(
            f"your genome has only these genes: {available_genes}"
            if available_genes
            else "your chart has no genome"
        )
    selected_regions = [(name, region) for name, region in regions if name.upper() in requested_genes]
    gene_names = sorted({name for name, _ in selected_regions})
    provision = Provision(
        depth=0,
        effect="permit",
        actors=[reader],
        purposes=list(purposes),
        compartments=sorted(
            {compartment for _, region in selected_regions for compartment in region.compartments}
        ),
        not_before=0,
        not_after=until_ms,
        conditional=True,
    )
    unreached: list[bytes] = []
    consent_id, committed = await consent.grant_provisions(
        session,
        [provision],
        conditions=[Condition(provision=0, labels=list(map(label_of, gene_names)))],
        on_undelivered=unreached.extend,
    )
    return Granted(Permission(consent_id, reader, gene_names, purposes, until_ms), committed, unreached)


async def permissions(session: Session) -> list[Permission]:
    """List the patient's active permissions for genes. Wider consents, such as for all genetic records, are left out.

    Args:
        session: The patient's session.

    Returns:
        The permissions, oldest first.
    """
    gene_permissions, now_ms = [], await session.tip_ms()
    for consent_entry in await consents_of(session.rpc, session.identity):
        if (
            consent_entry.is_conditional
            and consent_entry.effect == "permit"
            and consent_entry.standing(now_ms) == "active"
        ):
            genes = await _genes_of(session, consent_entry.consent)
            if genes != []:
                gene_permissions.append(
                    Permission(
                        consent_entry.consent,
                        consent_entry.grantee,
                        genes,
                        consent_entry.purposes,
                        consent_entry.not_after_ms,
                    )
                )
    return gene_permissions


async def _genes_of(session: Session, consent_id: bytes) -> list[str] | None:
    """Return the genes that a consent permits.

    Return None if its condition is unavailable or was encrypted for one of the patient's earlier wallets.
    """
    try:
        conditions = await conditions_of(session, consent_id)
    except Refused as refusal:
        if refusal.code not in ("vault.unknown", "sealing.wrong_key"):
            raise
        return None
    labels = (label for condition in conditions for label in condition.labels or ())
    return [label.removeprefix(LABEL_PREFIX) for label in labels if label.startswith(LABEL_PREFIX)]
