"""The authorization gate, through which every resource leaves the gateway.

`token_limits` checks scopes and the launch patient. `ledger_limits` checks suspensions, licences, erasures and personal
denials. `gate` applies both to requests and to the `disclosures` of a response or notification. `role_limits` narrows a
token to what its user's roles allow.
"""
