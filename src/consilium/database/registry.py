"""The stores that every institution has. Applications declare theirs in their manifests.

`appkit.plugins.schemas` returns both kinds. Migration, backup, restore, check and erasure iterate over that list.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from consilium.database.schema import StoreSchema

BUILT_IN: Final[tuple[str, ...]] = (
    "consilium.database.erased_patients",
    "consilium.database.jobs.failed_items",
    "consilium.database.jobs.status_reports",
    # Ingestion
    "consilium.ingest.matching.tables",
    "consilium.database.managed_wallets",
    "consilium.ingest.queue.erasure",  # This module adds the erasure hook to `queue.tables`.
    "consilium.ingest.queue.traffic",
    "consilium.ingest.review.erasure",  # This module adds the erasure hook to `review.tables`.
    "consilium.gateway.protocols.mllp.tables",
    "consilium.gateway.protocols.connector.erasure",  # This module adds the erasure hook to `connector.tables`.
    # The endpoint
    "consilium.gateway.shared.state.schema",
    "consilium.gateway.shared.gate.served_ids",
    "consilium.gateway.protocols.writes.schema",
    "consilium.gateway.protocols.smart.schema",
    "consilium.gateway.protocols.consent.schema",
    "consilium.gateway.protocols.subscriptions.schema",
    "consilium.gateway.workflows.staff.schema",
    "consilium.gateway.protocols.applications.schema",
    "consilium.gateway.protocols.bulk.wards.schema",
    "consilium.gateway.protocols.bulk.export.schema",
    "consilium.gateway.protocols.audit.outbox",
    "consilium.gateway.protocols.audit.log",
    "consilium.gateway.protocols.audit.spool",
    "consilium.gateway.workflows.oversight.flag_reviews",
    "consilium.gateway.workflows.oversight.access_tables",
    "consilium.database.staff_reads",
    "consilium.database.new_staff",
    "consilium.database.watched_patients",
    "consilium.database.care_plans",
    "consilium.database.care_relationships",
    "consilium.database.following",
    "consilium.database.following_choices",
    "consilium.database.imaging",
    "consilium.database.inbox",
    "consilium.database.queued_patients",
    "consilium.database.referrals",
    "consilium.database.addressed_letters",
    "consilium.database.member_notices",
    "consilium.database.recorded_deaths",
    "consilium.database.staff_merges",
    "consilium.database.account_links",
    "consilium.database.exchange.schema",
    "consilium.database.pending_restrictions",
    # The node
    "consilium.node.services.patient_index.directory",
    "consilium.node.services.patient_index.tag_table",
    "consilium.node.services.patient_data.tables",
    "consilium.node.services.patient_data.deposits",
    "consilium.node.services.notifications.store",
    "consilium.node.membership.keys.renewal_store",
    "consilium.node.custody.lost_erasures.table",
    # Applications
    "consilium.database.terminology",
    "consilium.database.filings",
    "consilium.database.patient_secrets",
    "consilium.database.chart_entries",
    # Backups
    "consilium.database.journal",
    "consilium.database.lost_operations",
    "consilium.node.backup.owners",
    "consilium.node.backup.staff_list",
)
"""The modules that each define a built-in store's `SCHEMA`."""


def built_in_schemas() -> list[StoreSchema]:
    """Import and return the schemas of the database package's own tables and of the built-in stores."""
    from consilium.database.schema import CORE

    return [CORE, *(import_module(name).SCHEMA for name in BUILT_IN)]
