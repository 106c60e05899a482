"""Have outside witnesses cosign the chain, and publish the checkpoints. Consensus does not depend on this package."""
