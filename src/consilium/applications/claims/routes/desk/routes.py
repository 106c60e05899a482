"""The routes that only the staff portal needs. For other writes, the portal uses the application's general routes."""

from __future__ import annotations

from typing import Final

from consilium.appkit import Route
from consilium.applications.claims.routes.access import BILL, COVER, READ
from consilium.applications.claims.routes.desk import members, payments, views, worklists
from consilium.applications.claims.routes.desk.claim_form import ClaimForm

ROUTES: Final = (
    Route(
        "GET",
        "desk/claims",
        worklists.worklist,
        READ,
        "Read a worklist of claims.",
        query=worklists.WorklistQuery,
        returns=views.DeskWorklist,
    ),
    Route(
        "GET",
        "desk/claims/{id}",
        worklists.claim_detail,
        READ,
        "Read a claim with its lines.",
        query=worklists.SideQuery,
        returns=views.DeskClaimDetail,
    ),
    Route(
        "GET",
        "desk/members",
        members.list_members,
        READ,
        "List coverages.",
        query=members.MembersQuery,
        returns=views.DeskMembers,
    ),
    Route(
        "GET",
        "desk/members/{id}",
        members.eligibility,
        READ,
        "Read a coverage's status, benefits and claims.",
        query=members.EligibilityQuery,
        returns=views.DeskEligibility,
    ),
    Route(
        "POST",
        "desk/members/{id}/claims",
        members.submit_claim,
        BILL,
        "Submit or correct a claim from a form.",
        body=ClaimForm,
        returns=views.DeskClaim,
    ),
    Route(
        "POST",
        "desk/members/{id}/replacement",
        members.replace_lost_card,
        COVER,
        "Block a lost member card and issue a new one.",
        returns=views.DeskCard,
    ),
    Route(
        "GET",
        "desk/payments",
        payments.list_payments,
        READ,
        "List remittances and amounts due.",
        query=worklists.SideQuery,
        returns=views.DeskPayments,
    ),
    Route(
        "GET",
        "desk/payments/{id}",
        payments.payment_detail,
        READ,
        "Read a remittance with its lines.",
        returns=views.DeskPayment,
    ),
)
