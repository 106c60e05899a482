"""The SMART App Launch 2.2 authorisation server, which delegates logins to the hospital's identity provider.

    provider      authenticates the user with OpenID Connect
    staff         maps the user to a practitioner on the ledger
    shifts        creates a session key, so that the ledger logs the practitioner
    server        exchanges authorisation codes for tokens, using Authlib
    requesters    resolves each request's token

This package only authenticates. The ledger decides what each person may read. Tokens are random and stored only as
keyed hashes, so the database contains no usable token.

Source: HL7 SMART App Launch 2.2.0; RFC 6749, 7009, 7523, 7636, 7662; OpenID Connect Core 1.0.
"""
