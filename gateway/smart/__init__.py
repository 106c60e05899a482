"""Who asks the endpoint: OAuth 2 as SMART App Launch 2.2 has it, in front of the hospital's own login.

    an app        → authorize      which application, for what
    a browser     → provider       the hospital's OpenID Connect provider says who sits there
                  → staff          the practitioner that this person is on the ledger
                  → shifts         a session key that speaks for them, so that the ledger names the person
    the app       → server         a code, exchanged for tokens by Authlib's rules
    each request  → requesters     a token, and whom it stands for

Nothing here decides what somebody may read: the ledger does, in the person's name. Tokens are random, and kept as
digests; who finds the file has none.

Source: HL7 SMART App Launch 2.2.0; RFC 6749, 7009, 7523, 7636, 7662; OpenID Connect Core 1.0.
"""
