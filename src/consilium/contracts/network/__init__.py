"""The contracts that govern the network: validators, membership, upgrades, quotas and published documents."""
