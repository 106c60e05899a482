"""TCP and HTTP listeners: ports, certificates and connection limits."""
