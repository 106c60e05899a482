"""The permissions and staff roles of the claims routes. A SMART client needs the scope `__claims.<permission>`."""

from __future__ import annotations

from typing import Final

from consilium.appkit import Role

READ: Final = "read"
BILL: Final = "bill"
ADJUDICATE: Final = "adjudicate"
PAY: Final = "pay"
COVER: Final = "cover"

PERMISSIONS: Final = {
    READ: "Read claims, their status, explanations of benefit and remittances.",
    BILL: "Register member cards, check eligibility, work on drafts, and submit, void and appeal claims.",
    ADJUDICATE: "Decide claims, prior authorisations and appeals.",
    PAY: "Pay claims, or record payments that were made elsewhere.",
    COVER: "Publish plans, cover patients, and issue member cards.",
}
ROLES: Final = {
    "billing-clerk": Role("Billing clerk", (READ, BILL)),
    "claims-reviewer": Role("Claims reviewer", (READ, ADJUDICATE, PAY, COVER)),
}
