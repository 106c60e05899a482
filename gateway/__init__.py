"""The node's sidecar processes: the FHIR endpoint, the MLLP listener and the FHIR connector.

A FHIR request passes through `rest` (parsing), `smart` (authentication) and `charts` (the access decision and
decryption), and then `search`, `bulk`, `consent`, `subscriptions` or `writes`. Searches only cover charts that the
requester has opened: there is no index of all patients.
"""

from consilium.gateway import errors  # noqa: F401 (declares the package's error codes)
