"""The routes and roles of the console and of the audit workspace. The gateway serves them like an application's."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.appkit.routes import Job, Role, Route, Routes
from consilium.gateway.workflows.oversight import (
    access_indexer,
    approvals,
    audit,
    explorer,
    feed,
    monitor,
    proposals,
    sharing,
    staff,
    votes,
)
from consilium.gateway.workflows.oversight.flags import Thresholds
from consilium.ledger.errors import Refused

EXPORT_TIMEOUT_S: Final = 120.0

CONSOLE: Final = Routes(
    permissions={
        "read": "Read blocks, transactions, votes and the node's history.",
        "vote": "Cast the institution's vote, and make or withdraw its proposals.",
        "review": "Work on the review queue, whose items contain patients' data.",
        "staff": "Add members of staff, change their roles, and deactivate them.",
    },
    roles={
        "operator": Role("Operator", ("read", "vote")),
        "observer": Role("Network observer", ("read",)),
        "reviewer": Role("Reviewer of incoming data", ("review",)),
        "administrator": Role("Staff administrator", ("staff",)),
    },
    statuses={"governance.proposal_closed": 409, "governance.outdated": 409},
    routes=(
        Route(
            "GET",
            "search",
            explorer.search,
            "read",
            "Find a block, a transaction or an identity.",
            query=explorer.Search,
        ),
        Route("GET", "blocks", explorer.list_blocks, "read", "List blocks.", query=explorer.BlockList),
        Route(
            "GET", "blocks/{height}", explorer.read_block, "read", "Read a block.", query=explorer.BlockPage
        ),
        Route(
            "GET",
            "transactions",
            feed.list_transactions,
            "read",
            "List transactions, newest first.",
            query=feed.FeedPage,
        ),
        Route("GET", "transactions/{id}", explorer.read_transaction, "read", "Read a transaction."),
        Route(
            "GET",
            "transactions/{id}/receipt",
            explorer.read_receipt,
            "read",
            "Download a transaction's receipt.",
            produces="application/octet-stream",
        ),
        Route(
            "GET",
            "identities/{id}",
            explorer.read_identity,
            "read",
            "Read an identity and its events.",
            query=explorer.EventPage,
        ),
        Route(
            "GET", "monitor", monitor.read_monitor, "read", "Read the node's history.", query=monitor.Period
        ),
        Route("GET", "sharing", sharing.read_shares, "read", "Count the patients who were found elsewhere."),
        Route("GET", "votes", votes.list_votes, "read", "List proposals, upgrades and document votes."),
        Route("POST", "votes", votes.cast_vote, "vote", "Cast the institution's vote.", body=votes.Choice),
        Route(
            "POST",
            "statements",
            approvals.submit_statement,
            "vote",
            "Submit an operator's signed approval or refusal of a vote or key change.",
            body=approvals.SignedStatement,
        ),
        Route(
            "POST",
            "proposals",
            proposals.make_proposal,
            "vote",
            "Propose a change.",
            body=proposals.NewProposal,
        ),
        Route(
            "POST", "proposals/{id}/withdrawal", proposals.withdraw_proposal, "vote", "Withdraw a proposal."
        ),
        Route("GET", "staff", staff.list_staff, "staff", "List the staff with their roles."),
        Route("POST", "staff", staff.add_member, "staff", "Add a member of staff.", body=staff.NewMember),
        Route(
            "PUT",
            "staff/{id}/roles",
            staff.change_roles,
            "staff",
            "Replace a person's roles.",
            body=staff.RoleChange,
        ),
        Route(
            "PUT",
            "staff/{id}/status",
            staff.change_status,
            "staff",
            "Deactivate or reactivate a person.",
            body=staff.StatusChange,
        ),
    ),
)
AUDIT: Final = Routes(
    permissions={
        "read": "Search and export disclosures, including local reads, and list emergencies.",
        "review": "Record the review of a flag or of an emergency.",
    },
    roles={"auditor": Role("Auditor", ("read", "review"))},
    settings=Thresholds,
    jobs=(Job("accesses", access_indexer.INTERVAL_S, audit.index_accesses),),
    statuses={"emergency.unknown": 404, "emergency.not_independent": 403, "emergency.reviewed_already": 409},
    routes=(
        Route(
            "GET", "accesses", audit.search_accesses, "read", "Search accesses and flags.", query=audit.Filter
        ),
        Route(
            "POST",
            "export",
            audit.export_accesses,
            "read",
            "Export accesses with their proofs.",
            body=audit.Selection,
            produces="application/zip",
            is_read=True,
            timeout_s=EXPORT_TIMEOUT_S,
        ),
        Route(
            "POST",
            "patient-names",
            audit.name_patients,
            "read",
            "Look up the names of the institution's patients.",
            body=audit.Patients,
            is_read=True,
        ),
        Route(
            "POST",
            "flag-reviews",
            audit.review_flag,
            "review",
            "Explain, close or reopen a flag.",
            body=audit.NewFlagReview,
        ),
        Route("GET", "emergencies", audit.list_emergencies, "read", "List emergencies."),
        Route(
            "POST",
            "emergencies/{id}/review",
            audit.review_emergency,
            "review",
            "Review an emergency.",
            body=audit.Finding,
        ),
    ),
)
BUILT_IN: Final[Mapping[str, Routes]] = {"console": CONSOLE, "audit": AUDIT}


def with_built_in(applications: Mapping[str, Routes]) -> dict[str, Routes]:
    """Return the applications' routes together with the built-in routes.

    Raises Refused `application.broken` if an application uses the name of a built-in group of routes.
    """
    if conflicting_names := sorted(applications.keys() & BUILT_IN.keys()):
        raise Refused(
            "application.broken", f"{conflicting_names[0]}: the gateway's own routes have this name"
        )
    return {**applications, **BUILT_IN}
