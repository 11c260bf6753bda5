"""Client certificates: who a caller is, and what a caller may do with certificates and backups."""
