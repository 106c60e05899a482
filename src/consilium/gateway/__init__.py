"""The node's sidecar processes: the FHIR endpoint, the MLLP listener and the FHIR connector.

A FHIR request passes through `rest` (parsing), `smart` (authentication) and `charts` (the access decision and
decryption), and then `search`, `bulk`, `consent`, `subscriptions` or `writes`. Searches cover the charts that the
requester has opened, and through `ihe` the institution's own patients. There is no index of the network's patients.
"""

from consilium.gateway import errors  # noqa: F401 (declares the package's error codes)
