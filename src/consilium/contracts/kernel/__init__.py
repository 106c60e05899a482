"""The contract framework: operations, state slots, sensitivity categories, purposes, conditions and network
settings."""
