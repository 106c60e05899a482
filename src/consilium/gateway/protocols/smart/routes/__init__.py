"""HTTP routes for SMART logins and tokens. Errors use OAuth's codes and always have a description.

describing     discovery documents
people         the browser login flow
applications   token, introspection, revocation and launch endpoints
screens        the portal's session keys
"""
