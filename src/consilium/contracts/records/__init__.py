"""The contracts for compartments, their keys and replica holders, record anchors and account claims."""
