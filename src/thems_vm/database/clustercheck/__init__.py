"""clustercheck."""
