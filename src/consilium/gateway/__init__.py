"""The node's sidecar processes: the FHIR endpoint, the MLLP listener and the FHIR connector.

`app` starts the processes, `protocols` has the interfaces to other systems, `workflows` has the work of the staff, and
`shared` has the parts that both use.

A FHIR request passes through `protocols.rest` (parsing), `protocols.smart` (authentication) and `shared.charts` (the
access decision and decryption), and then another protocol package such as `search` or `writes`. Searches cover the
charts that the requester has opened, and through `ihe` the institution's own patients. There is no index of the
network's patients.
"""

from consilium.gateway import errors  # noqa: F401 (declares the package's error codes)
