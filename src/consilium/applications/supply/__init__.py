"""Track and trace for packs of medicines and devices, with recalls."""
