"""Logins and tokens over HTTP: a file for each who asks. Everything is refused in OAuth's terms, with a sentence that
says why.

    anybody           → describing     what is served, and where
    a browser         → people         who logs in, for which patient
    an application    → applications   tokens
    the portal's page → screens        the key by which a person acts on the ledger
"""
