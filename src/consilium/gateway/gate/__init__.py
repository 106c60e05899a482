"""The authorization gate, through which every resource leaves the gateway.

`token_limits` checks scopes and the launch patient. `ledger_limits` checks suspensions, licences, erasures and personal
denials. `gate` applies both to requests and to the `disclosures` of a response or notification. It also keeps charts
from staff who have a role and no licence.
"""
