"""Backup tasks: their definition and status. `server/services/backups` runs them."""
