"""The scenarios of `scripts/drill`: operator procedures on a network under load."""
