"""The values of the cluster state: database records, topologies and compare-exchange values."""
