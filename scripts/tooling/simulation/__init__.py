"""The commands that run the simulators: `scripts/simulate` and `scripts/twins`."""
