"""A local cluster's folder, processes and network links."""
